import LogBuffers
import LogIO
import RaftLogToolSupport
import Synchronization

/// Detects a device on which the same bytes fail to read at one time and not at another.
///
/// A command reads a segment several times, for example to select its entries and to prove them
/// current. A proof from a successful read says nothing about a selection from a failed one.
final class ReadLedger: Sendable {
  /// The ledger of the running command.
  @TaskLocal static var current: ReadLedger?

  private struct Reads {
    var succeeded = RangeSet<Int>()
    var failed: [Range<Int>: StorageError] = [:]
  }

  private let files = Mutex<[String: Reads]>([:])

  /// Returns a directory whose reads the current ledger records.
  static func watch(_ directory: any StorageDirectory) -> any StorageDirectory {
    current.map { Directory(directory, $0) } ?? directory
  }

  /// Throws if the reads since the last call contradict each other.
  func requireConsistency() throws(CommandFailure) {
    for reads in files.withLock({ exchange(&$0, with: [:]) }).values {
      for (range, error) in reads.failed where RangeSet(range).isSubset(of: reads.succeeded) {
        throw CommandFailure(
          .ioError,
          "\(error), but another read of these bytes succeeded, so the result may be wrong; copy "
            + "the directory to a healthy device")
      }
    }
  }

  private final class Directory: ForwardingDirectory {
    let directory: any StorageDirectory
    private let ledger: ReadLedger

    init(_ directory: any StorageDirectory, _ ledger: ReadLedger) {
      (self.directory, self.ledger) = (directory, ledger)
    }

    func open(_ name: String, _ access: FileAccess) throws(StorageError) -> any StorageFile {
      let file = try directory.open(name, access)
      return access == .read ? File(file, "\(path)/\(name)", ledger) : file
    }
  }

  private final class File: ForwardingFile {
    let file: any StorageFile
    private let path: String
    private let ledger: ReadLedger

    init(_ file: any StorageFile, _ path: String, _ ledger: ReadLedger) {
      (self.file, self.path, self.ledger) = (file, path, ledger)
    }

    func read(_ count: Int, at offset: Int) throws(StorageError) -> Bytes {
      let range = offset..<offset + count
      do {
        let bytes = try file.read(count, at: offset)
        ledger.files.withLock { $0[path, default: Reads()].succeeded.insert(contentsOf: range) }
        return bytes
      } catch {
        ledger.files.withLock { $0[path, default: Reads()].failed[range] = error }
        throw error
      }
    }
  }
}
