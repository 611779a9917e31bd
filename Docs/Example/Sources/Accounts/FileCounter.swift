// FileCounter: a state machine that keeps its state on the disk by itself, here a number in a file.
//
// What must always hold: the state and the index of its last entry reach the disk together, or not at all.

import ByteBuffers
import Foundation
import LogFormat
import RaftLog

public struct FileCounter: StateMachine {
  private struct State: Codable {
    var value = 0
    var appliedIndex: LogIndex = 0
  }

  private let file: URL
  private var state = State()

  /// - Parameter file: where the state is; entries that it does not have yet are applied again.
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

  /// Once for many entries, and after `restore`. A crash before this is no loss: the log has them.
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

  /// The new file is on the disk before it takes the old one's name. A crash that brings the old one back is no loss.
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
