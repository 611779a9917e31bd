// CommittedTransaction: what an entry of the log has a keyspace do: the commands of a `Transaction`, read where they lie.
//
// What must always hold: it is carried out as a whole or not at all, and nothing comes between its commands: an entry of which
// one is not known does nothing. Time enters the keyspace here and nowhere else.

internal import DequeModule
import LogBuffers
package import LogFormat

package struct CommittedTransaction: Sendable {
  fileprivate enum Step: Sendable {
    case command(Command)
    /// So many commands follow that have one answer, a list.
    case list(count: Int)
  }

  /// Milliseconds since 1970.
  package let time: UInt64
  fileprivate var steps: Deque<Step> = []

  /// - Returns: nil for an entry that is somebody else's.
  /// - Throws: for a transaction that this program does not understand: nobody may guess what other nodes have done.
  package init?(decoding bytes: RawSpan) throws(FormatError) {
    // A debug build rejects a span of a static property here, so borrow a local copy.
    let magic = Transaction.magic
    guard bytes.byteCount > magic.count, bytes.extracting(..<magic.count).isSame(as: magic.span)
    else { return nil }
    var reader = ByteReader(bytes.extracting(magic.count...))
    let version = try reader.u8()
    guard (Transaction.version...Transaction.versionOfSessions).contains(version) else {
      throw FormatError(.unsupported, "a transaction of version \(version)")
    }
    time = try reader.u64()
    for _ in 0..<(try reader.u32()) { try reader.request(&steps) }
    guard reader.remaining == 0 else {
      throw FormatError(.inconsistent, "bytes behind the last request", at: reader.offset)
    }
  }

  /// In the order in which they are carried out.
  package var commands: [Command] {
    steps.compactMap { if case .command(let command) = $0 { command } else { nil } }
  }

  /// The streams that it may have added to; some perhaps more than once.
  package var appendedStreams: [[UInt8]] { commands.compactMap(\.appendedStream) }
}

extension Command {
  fileprivate var appendedStream: [UInt8]? {
    switch self {
    case .change(.appendToStream(let append)),
      .change(.session(.perform(.appendToStream(let append), _, _))):
      append.key
    default: nil
    }
  }
}

extension ByteReader {
  @_lifetime(self: copy self)
  fileprivate mutating func request(
    _ steps: inout Deque<CommittedTransaction.Step>
  ) throws(FormatError) {
    let kind = try u8()
    switch kind {
    case 0: steps.append(.command(try command()))
    case 1:
      let count = Int(try u32())
      steps.append(.list(count: count))
      for _ in 0..<count { steps.append(.command(try command())) }
    default: throw FormatError(.inconsistent, "a request of kind \(kind)", at: offset - 1)
    }
  }

  @_lifetime(self: copy self)
  private mutating func command() throws(FormatError) -> Command {
    var arguments = try arguments()
    do throws(CommandError) {
      return try Command(&arguments)
    } catch {
      throw FormatError(.unsupported, "a command of a newer program, it seems: \(error.message)")
    }
  }
}

extension Keyspace {
  /// Carries out a transaction; a command of it that fails keeps no other from being done.
  ///
  /// - Parameters:
  ///   - transaction: as it was decoded from an entry.
  ///   - isAwaited: false where nobody hears the answers: queries are left out then.
  /// - Returns: what there is to say to each request; nothing where nobody hears it.
  package mutating func apply(
    _ transaction: consuming CommittedTransaction, isAwaited: Bool = true
  ) -> [PendingReply] {
    let time = transaction.time
    // Each is taken out: a value that goes into the keyspace has no other owner, and is changed in place afterwards.
    guard isAwaited else {
      while let step = transaction.steps.popFirst() {
        if case .command(let command) = step { change(command, at: time) }
      }
      return []
    }
    var changesLeft = transaction.steps.count {
      if case .command(.change) = $0 { true } else { false }
    }
    var room = PendingReply.bytesMax
    func reply(to command: consuming Command, _ keyspace: inout Keyspace) -> PendingReply {
      switch consume command {
      case .change(let change):
        changesLeft -= 1
        return .done(keyspace.apply(change, at: time))
      // A copy of the keys would have every change behind it copy the value that it changes.
      case .query(let query):
        return changesLeft > 0 ? .done(keyspace.answer(query, &room)) : .query(query, keyspace)
      }
    }
    func next(_ keyspace: inout Keyspace, _ steps: inout Deque<CommittedTransaction.Step>)
      -> PendingReply?
    {
      switch steps.popFirst() {
      case .command(let command): reply(to: command, &keyspace)
      case .list(let count): .exec((0..<count).map { _ in next(&keyspace, &steps)! })
      case nil: nil
      }
    }
    var replies: [PendingReply] = []
    while let reply = next(&self, &transaction.steps) { replies.append(reply) }
    return replies
  }

  private mutating func change(_ command: consuming Command, at time: UInt64) {
    if case .change(let change) = consume command { _ = apply(change, at: time) }
  }
}
