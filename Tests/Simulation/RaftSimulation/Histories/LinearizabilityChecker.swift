/// Checks whether a history of concurrent operations is linearizable (Herlihy and Wing).
///
/// The checker searches for a sequential order that the model accepts and in which each operation
/// takes effect between its call and its return. An operation with an unknown outcome may take
/// effect at any time after its call, or never.
///
/// The algorithm is Wing and Gong's backtracking search with Lowe's memoization ("Testing for
/// linearizability", 2017). Keys are checked separately, because a history is linearizable if the
/// history of each object is.
package struct LinearizabilityChecker<Model: SequentialModel>: Sendable {
  package typealias Operation = RaftSimulation.Operation<Model.Input, Model.Output>

  /// Describes a key whose operations are not linearizable.
  package struct Violation: Sendable, CustomStringConvertible {
    package let key: String
    /// The longest partial linearization found, as indices into the history.
    package let order: [Int]
    /// The index in the history of the operation that could not be linearized after `order`.
    package let stuckAt: Int

    package var description: String {
      "key “\(key)” is not linearizable: operation \(stuckAt) has an impossible result after "
        + "\(order.count) linearized operations"
    }
  }

  private let model: Model

  package init(_ model: Model) { self.model = model }

  /// Returns the first violation, or `nil` if the history is linearizable. Keys are checked in the
  /// order of their first appearance.
  package func violation(in history: [Operation]) -> Violation? {
    var keys: [String] = []
    var indicesByKey: [String: [Int]] = [:]
    for (i, operation) in history.enumerated() {
      if indicesByKey[operation.key] == nil { keys.append(operation.key) }
      indicesByKey[operation.key, default: []].append(i)
    }
    for key in keys {
      if let violation = search(indicesByKey[key]!, in: history, key) { return violation }
    }
    return nil
  }

  /// A call or a return, in a circular doubly linked list of the events that remain to be
  /// linearized.
  private struct Event {
    /// The index of the operation among the operations on this key.
    var operation: Int
    var isCall: Bool
    var previous = 0
    var next = 0
  }

  /// A bit set of the linearized operations and the resulting model state. The search visits each
  /// configuration at most once.
  private struct Configuration: Hashable {
    var linearized: [UInt64]
    var state: Model.State

    func isLinearized(_ operation: Int) -> Bool {
      linearized[operation / 64] >> UInt64(operation % 64) & 1 == 1
    }

    func after(_ operation: Int, _ state: Model.State) -> Configuration {
      var next = self
      next.linearized[operation / 64] |= 1 << UInt64(operation % 64)
      next.state = state
      return next
    }
  }

  /// An entry of the backtracking stack: a linearized operation and the preceding configuration.
  private struct Step {
    var operation: Int
    var before: Configuration
    /// The position of the search when it chose the operation. This is the operation's call event
    /// or, if its outcome is unknown, the return event at which the search was stuck.
    var eventIndex: Int
  }

  private func search(_ historyIndices: [Int], in history: [Operation], _ key: String) -> Violation?
  {
    let operations = historyIndices.map { history[$0] }
    // Operations with unknown outcomes have no events. Try them only when the search is stuck.
    let indeterminate = operations.indices.filter { operations[$0].output == nil }
    var (events, returns) = Self.events(operations)
    var configuration = Configuration(
      linearized: Array(repeating: 0, count: operations.count / 64 + 1), state: model.initial)
    var seen: Set<Configuration> = [configuration]
    var steps: [Step] = []
    var longest: (order: [Int], stuckAt: Int) = ([], 0)
    var cursor = events[0].next
    var nextIndeterminate = 0
    // Event 0 is the list's sentinel.
    while events[0].next != 0 {
      let event = events[cursor]
      if event.isCall {
        if let next = tryLinearize(event.operation, operations, from: configuration, &seen) {
          steps.append(Step(operation: event.operation, before: configuration, eventIndex: cursor))
          configuration = next
          Self.unlink(cursor, returns[event.operation], from: &events)
          cursor = events[0].next
        } else {
          cursor = event.next
        }
        continue
      }
      // The search is stuck: it has reached the return event of an operation that is not linearized
      // yet. Try the operations with unknown outcomes, because one of them may produce a state in
      // which the stuck operation's result is valid.
      let time = operations[event.operation].end
      var didAdvance = false
      while nextIndeterminate < indeterminate.count, !didAdvance {
        let operation = indeterminate[nextIndeterminate]
        nextIndeterminate += 1
        guard operations[operation].begin <= time, !configuration.isLinearized(operation),
          let next = tryLinearize(operation, operations, from: configuration, &seen)
        else { continue }
        steps.append(Step(operation: operation, before: configuration, eventIndex: cursor))
        configuration = next
        didAdvance = true
      }
      if didAdvance {
        cursor = events[0].next
        nextIndeterminate = 0
        continue
      }
      if steps.count >= longest.order.count {
        longest = (steps.map { historyIndices[$0.operation] }, historyIndices[event.operation])
      }
      // Backtrack. If the stack is empty, no valid order exists.
      guard let last = steps.popLast() else {
        return Violation(key: key, order: longest.order, stuckAt: longest.stuckAt)
      }
      configuration = last.before
      if operations[last.operation].output == nil {
        cursor = last.eventIndex
        nextIndeterminate = indeterminate.firstIndex(of: last.operation)! + 1
      } else {
        Self.relink(last.eventIndex, returns[last.operation], into: &events)
        cursor = events[last.eventIndex].next
        nextIndeterminate = 0
      }
    }
    return nil
  }

  /// Applies an operation and returns the new configuration.
  ///
  /// Returns `nil` if the model rejects the operation or the configuration was already visited.
  /// Also returns `nil` if an operation with an unknown outcome leaves the state unchanged.
  private func tryLinearize(
    _ index: Int, _ operations: [Operation], from configuration: Configuration,
    _ seen: inout Set<Configuration>
  ) -> Configuration? {
    let operation = operations[index]
    guard
      let state = model.state(
        after: operation.input, on: configuration.state, operation.output),
      operation.output != nil || state != configuration.state
    else { return nil }
    let next = configuration.after(index, state)
    return seen.insert(next).inserted ? next : nil
  }

  /// Builds the time-ordered event list of the completed operations, and the index of each
  /// operation's return event.
  ///
  /// Calls sort before returns with the same timestamp, because those operations may have
  /// overlapped.
  private static func events(_ operations: [Operation]) -> (events: [Event], returns: [Int]) {
    var order: [(time: UInt64, isReturn: Int, operation: Int)] = []
    for (i, operation) in operations.enumerated() where operation.output != nil {
      order.append((operation.begin, 0, i))
      order.append((operation.end, 1, i))
    }
    order.sort { $0 < $1 }
    var events = [Event(operation: -1, isCall: false)]
    var returns = Array(repeating: 0, count: operations.count)
    for (i, item) in order.enumerated() {
      if item.isReturn == 1 { returns[item.operation] = i + 1 }
      events.append(
        Event(
          operation: item.operation, isCall: item.isReturn == 0, previous: i,
          next: i + 1 < order.count ? i + 2 : 0))
    }
    events[0].next = order.isEmpty ? 0 : 1
    events[0].previous = order.count
    return (events, returns)
  }

  private static func unlink(_ callEvent: Int, _ returnEvent: Int, from events: inout [Event]) {
    for i in [callEvent, returnEvent] {
      events[events[i].previous].next = events[i].next
      events[events[i].next].previous = events[i].previous
    }
  }

  /// Undoes `unlink`. The two events must be restored in reverse order.
  private static func relink(_ callEvent: Int, _ returnEvent: Int, into events: inout [Event]) {
    for i in [returnEvent, callEvent] {
      events[events[i].previous].next = i
      events[events[i].next].previous = i
    }
  }
}
