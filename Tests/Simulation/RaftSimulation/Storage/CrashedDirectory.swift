import LogBuffers
package import LogFormat
package import LogIO
import LogRecovery
package import SimulatedIO

#if canImport(FoundationEssentials)
  import FoundationEssentials
#else
  import Foundation
#endif

/// The event that produced a disk image.
package enum CrashOrigin: String, Sendable, CaseIterable {
  /// A crash while the workload was running.
  case crash
  /// A crash during recovery from an earlier crash.
  case recovery
  /// A clean close.
  case close
}

/// Receives crash images that the simulator has recovered and checked.
package protocol CrashVisitor: AnyObject {
  /// Returns whether the visitor needs another image of this origin.
  func wants(_ origin: CrashOrigin) -> Bool
  func visit(_ crashed: CrashedDirectory)
}

/// A log directory after a crash, and the results that the command-line tools must produce for it.
///
/// The exit statuses and the output format are deliberately reimplemented here, so that the
/// expected results do not depend on the tools' code.
package struct CrashedDirectory: Sendable {
  package let origin: CrashOrigin
  /// The seed and operations that produced the image, for diagnostics.
  package let history: String
  /// The entries in the log after recovery.
  package let entries: [Entry]
  /// The index of the next entry to be appended.
  package let nextIndex: LogIndex
  /// The term of the last entry or, if the log is empty, of the last compacted entry.
  package let lastTerm: Term
  /// The expected exit status of `walinspect verify`.
  package let verifyStatus: Int
  /// The expected exit status of `raftlog read`.
  package let readStatus: Int
  private let image: DiskImage

  /// The exit status of both tools if the directory contains no log.
  package static let noLogStatus = 66

  /// Computes the expected results for `image`. `disk` holds the same directory after recovery.
  ///
  /// Throws if a read-only scan of the image does not return exactly the entries that recovery
  /// kept.
  init(
    _ image: DiskImage, _ origin: CrashOrigin, _ history: String, recovered: RecoveredImage,
    on disk: SimulatedDisk
  ) throws(SimulationFailure) {
    self.image = image
    self.origin = origin
    self.history = history
    nextIndex = recovered.model.lastIndex + 1
    lastTerm = recovered.model.lastTerm
    do {
      let crashed = SimulatedDisk(image.state)
      let diagnosis = Diagnosis(try DirectoryEvidence.collect(crashed))
      let fullScan = Diagnosis(try DirectoryEvidence.collect(crashed, depth: .full))
      verifyStatus = fullScan.isUninitialized ? Self.noLogStatus : fullScan.severity.rawValue
      // `raftlog read` ignores findings that recovery fixes automatically.
      readStatus =
        diagnosis.isUninitialized
        ? Self.noLogStatus : diagnosis.severity > .recoverable ? diagnosis.severity.rawValue : 0
      entries = try Self.entries(Diagnosis(try DirectoryEvidence.collect(disk)), in: disk)
      guard try Self.entries(diagnosis, in: crashed) == entries else {
        throw SimulationFailure(
          description: "a read-only scan and recovery return different entries")
      }
    } catch let failure as SimulationFailure {
      throw failure
    } catch {
      throw SimulationFailure(description: "a read-only scan failed: \(error)")
    }
  }

  private static func entries(
    _ diagnosis: Diagnosis, in directory: any StorageDirectory
  ) throws -> [Entry] {
    guard let view = LogView(diagnosis, in: directory) else { return [] }
    var entries: [Entry] = []
    try view.replay { batch in
      entries += batch
      return true
    }
    return entries
  }

  /// The relative paths of all files, including those in `quarantine/`.
  package var fileNames: [String] { image.files.map(\.name) }

  /// A new simulated disk that contains the image.
  package var disk: SimulatedDisk { SimulatedDisk(image.state) }

  /// Writes the files of the image to an empty directory.
  package func write(to directory: any StorageDirectory) throws(StorageError) {
    for file in image.files {
      if let slash = file.name.firstIndex(of: "/") {
        try directory.makeDirectory(String(file.name[..<slash]))
      }
      try directory.open(file.name, .create).write(Bytes(file.content), at: 0)
    }
  }

  /// The expected results as text.
  ///
  /// The first four lines are `verify STATUS`, `read STATUS`, `next INDEX TERM` and `from HISTORY`.
  /// The remaining lines are the output of `raftlog read --json` after recovery.
  package var expectation: String {
    var lines = [
      "verify \(verifyStatus)", "read \(readStatus)", "next \(nextIndex) \(lastTerm)",
      "from \(history): \(origin.rawValue)",
    ]
    lines += entries.map { entry in
      "{\"format\":\"raftlog.entry/1\",\"index\":\(entry.index),\"term\":\(entry.term),"
        + "\"kind\":\"\(entry.kind)\",\"crc\":\"\(Hex.string(entry.checksum))\",\"payload\":\""
        + "\(Data(entry.payload.array).base64EncodedString())\"}"
    }
    return lines.joined(separator: "\n") + "\n"
  }
}
