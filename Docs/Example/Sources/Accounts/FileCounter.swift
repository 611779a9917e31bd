import Foundation
import RaftLog

/// A state machine that persists its own state: a counter in a file.
///
/// The counter and the applied index are saved atomically, so no entry is counted twice.
public struct FileCounter: StateMachine {
  private struct State: Codable {
    var value = 0
    var appliedIndex: LogIndex = 0
  }

  private let file: URL
  private var state = State()

  /// Loads the state from `file`, if it exists. The node replays the entries after `appliedIndex`.
  public init(_ file: URL) throws {
    self.file = file
    guard FileManager.default.fileExists(atPath: file.path) else { return }
    state = try JSONDecoder().decode(State.self, from: Data(contentsOf: file))
  }

  public var value: Int { state.value }
  public var appliedIndex: LogIndex { state.appliedIndex }

  public mutating func apply(_ entry: CommittedEntry) -> Int {
    state.value += 1
    return state.value
  }

  /// Saves the state after each batch and after `restore`.
  public mutating func didApplyBatch(at index: LogIndex) throws {
    state.appliedIndex = index
    try save()
  }

  public func capture() -> StateCapture {
    let value = value
    return { state in try state.write(Bytes("\(value)")) }
  }

  public mutating func restore(_ state: inout StateReader) throws {
    self.state.value = Int(try state.readAll().text) ?? 0
  }

  /// Replaces the file atomically. The directory needs no sync: if a crash undoes the rename, the
  /// node replays the missing entries.
  private func save() throws {
    let next = file.appendingPathExtension("next")
    try JSONEncoder().encode(state).write(to: next)
    let handle = try FileHandle(forWritingTo: next)
    #if canImport(Darwin)
      // On Darwin, fsync does not flush the drive's write cache.
      guard fcntl(handle.fileDescriptor, F_FULLFSYNC) != -1 else {
        throw POSIXError(POSIXErrorCode(rawValue: errno) ?? .EIO)
      }
    #else
      try handle.synchronize()
    #endif
    try handle.close()
    guard rename(next.path, file.path) == 0 else {
      throw POSIXError(POSIXErrorCode(rawValue: errno) ?? .EIO)
    }
  }
}
