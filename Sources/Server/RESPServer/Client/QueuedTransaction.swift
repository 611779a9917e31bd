// QueuedTransaction: what a client has asked for since MULTI.
//
// What must always hold: replies come in the order of the commands, whoever gives them; after a command that was
// refused nothing of it is done.

import RESPCodec
import RESPKeyspace

struct QueuedTransaction {
  /// Those on keys.
  private(set) var commands: [[[UInt8]]] = []
  /// Those whose answer is known, and where they stand.
  private var answers: [(position: Int, reply: Reply)] = []
  private(set) var isWrite = false
  private(set) var bytes = 0
  /// A command was refused: EXEC does nothing.
  private(set) var isBroken = false

  var count: Int { commands.count + answers.count }

  /// - Parameter reply: the answer, where it is known; nil for a command on keys.
  mutating func add(_ command: [[UInt8]], isWrite: Bool, reply: Reply?) {
    guard !isBroken else { return }
    if let reply { answers.append((count, reply)) } else { commands.append(command) }
    bytes += command.bytes
    if isWrite { self.isWrite = true }
  }

  /// Nothing of it is kept any more.
  mutating func discard() {
    self = QueuedTransaction()
    isBroken = true
  }

  /// All replies, with those to the commands on keys among them.
  func replies(_ replies: [Reply]) -> Reply {
    var all: [Reply] = []
    all.reserveCapacity(count)
    var rest = replies[...]
    for answer in answers {
      let before = rest.prefix(answer.position - all.count)
      all += before
      rest = rest.dropFirst(before.count)
      all.append(answer.reply)
    }
    return .array(all + rest)
  }
}

extension [[UInt8]] {
  /// Bytes of a request, and what each argument costs beside them.
  var bytes: Int { reduce(0) { $0 + $1.count + 16 } }
}
