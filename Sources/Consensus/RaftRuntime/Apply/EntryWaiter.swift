// EntryWaiter: somebody who waits until the state machine has an entry: for what that gives, or to look at the machine.
//
// What must always hold: it is answered once.

package import LogFormat

/// What does not depend on the machine. The type of a queue or a table of these is known when it is compiled: one that depends
/// on the machine is looked up while the program runs, each time, and that takes longer than many a command.
package class AnyEntryWaiter: @unchecked Sendable {
  // Touched by whoever has it: the node's loop, and then the machine's lane.
  package final var index: LogIndex = 0
  final var since = Duration.zero

  fileprivate init() {}

  /// Nobody can say, or will.
  package func fail(_ error: ReplicatedLogError) {
    preconditionFailure("whoever waits waits for something")
  }
}

/// - Parameter Value: what the machine gives for the entry, or the machine.
package final class EntryWaiter<Value>: AnyEntryWaiter, @unchecked Sendable {
  private let reply: @Sendable (Result<Value, ReplicatedLogError>) -> Void

  package init(_ reply: consuming @escaping @Sendable (Result<Value, ReplicatedLogError>) -> Void) {
    self.reply = reply
  }

  func succeed(_ value: Value) { reply(.success(value)) }
  package override func fail(_ error: ReplicatedLogError) { reply(.failure(error)) }
}
