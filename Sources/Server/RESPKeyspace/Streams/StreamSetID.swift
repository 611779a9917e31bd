import RESPCodec

/// An `XSETID` command, which changes a stream's last ID and counters.
package struct StreamSetID: Hashable, Sendable {
  let key: [UInt8]
  fileprivate let lastID: StreamID
  fileprivate var addedCount: Int64?
  /// `min` leaves the stream's value unchanged.
  fileprivate var maxDeletedID = StreamID.min

  init(_ arguments: inout Arguments) throws(CommandError) {
    key = arguments.next()
    lastID = try StreamID(arguments.next(), defaultSequence: 0)
    while !arguments.isAtEnd {
      if arguments.consumeOption("ENTRIESADDED") {
        addedCount = try arguments.nextInteger()
        guard addedCount! >= 0 else { throw CommandError("ERR entries_added must be positive") }
      } else if arguments.consumeOption("MAXDELETEDID") {
        maxDeletedID = try StreamID(arguments.next(), defaultSequence: 0)
        guard lastID >= maxDeletedID else {
          throw .idIsSmaller("the provided max_deleted_entry_id")
        }
      } else {
        throw .syntax
      }
    }
  }
}

extension CommandError {
  fileprivate static func idIsSmaller(_ bound: String) -> CommandError {
    CommandError("ERR The ID specified in XSETID is smaller than \(bound)")
  }
}

extension Keyspace {
  mutating func apply(_ command: StreamSetID) throws(CommandError) -> Reply {
    guard try hasStream(command.key) else { throw .noSuchKey }
    let index = appliedIndex
    return try modifyStream(command.key) { (stream, _) throws(CommandError) in
      guard command.lastID >= stream.maxDeletedID else {
        throw .idIsSmaller("current max_deleted_entry_id")
      }
      guard command.lastID >= stream.records.last?.id ?? .min else {
        throw .idIsSmaller("the target stream top item")
      }
      guard command.addedCount ?? .max >= stream.records.count else {
        throw CommandError(
          "ERR The entries_added specified in XSETID is smaller than the target stream length")
      }
      if command.lastID < stream.lastID { stream.rewindIndex = index }
      stream.lastID = command.lastID
      stream.addedCount = command.addedCount ?? stream.addedCount
      if command.maxDeletedID != .min { stream.maxDeletedID = command.maxDeletedID }
      return .ok
    }
  }
}
