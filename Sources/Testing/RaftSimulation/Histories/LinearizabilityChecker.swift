// LinearizabilityChecker: is there an order in which the operations of a history may have been done, one
// after the other, each between its question and its answer (Herlihy and Wing)?
//
// The search is that of Wing and Gong, with the cache of Lowe ("Testing for linearizability", 2017): of
// two ways to have done the same operations and to be in the same state one is enough. Keys are searched
// one by one, for a history is linearizable if it is so for each object.
//
// What must always hold: an operation is placed before its answer comes, and one without an answer at any
// time, be it after everything else.

package struct LinearizabilityChecker<Model: SequentialModel>: Sendable {
  package typealias Operation = RaftSimulation.Operation<Model.Input, Model.Output>

  /// A key whose operations have no order, and how far they have one.
  package struct Violation: Sendable, CustomStringConvertible {
    package let key: String
    /// The most operations that could be done one after the other, as places in the history.
    package let order: [Int]
    /// The answer that no order gives at that point, as a place in the history.
    package let stuckAt: Int

    package var description: String {
      "key “\(key)”: \(order.count) operations have an order, and then the answer of operation \(stuckAt) "
        + "cannot be"
    }
  }

  private let model: Model

  package init(_ model: Model) { self.model = model }

  /// - Returns: the first key, in the order of their first operations, that was not linearizable; nil if
  ///   all were.
  package func violation(in history: [Operation]) -> Violation? {
    var keys: [String] = []
    var places: [String: [Int]] = [:]
    for (i, operation) in history.enumerated() {
      if places[operation.key] == nil { keys.append(operation.key) }
      places[operation.key, default: []].append(i)
    }
    for key in keys {
      if let violation = search(places[key]!, in: history, key) { return violation }
    }
    return nil
  }

  /// A question or an answer, and the one before and behind it among those that are left.
  private struct Event {
    /// The operation's number.
    var operation: Int
    var isCall: Bool
    var previous = 0
    var next = 0
  }

  /// Which operations were done, as bits, and the state that they lead to.
  private struct Configuration: Hashable {
    var done: [UInt64]
    var state: Model.State

    func isDone(_ operation: Int) -> Bool {
      done[operation / 64] >> UInt64(operation % 64) & 1 == 1
    }

    func after(_ operation: Int, _ state: Model.State) -> Configuration {
      var next = self
      next.done[operation / 64] |= 1 << UInt64(operation % 64)
      next.state = state
      return next
    }
  }

  /// An operation that was done, and what was before it.
  private struct Step {
    var operation: Int
    var before: Configuration
    /// Where the search stood: at its question, or, where it has no answer, at the answer of another one
    /// that could not be without it.
    var at: Int
  }

  private func search(_ places: [Int], in history: [Operation], _ key: String) -> Violation? {
    let operations = places.map { history[$0] }
    // Those without an answer may be done at any time, or never: they are tried where nothing else helps.
    let open = operations.indices.filter { operations[$0].output == nil }
    var (events, answers) = Self.events(operations)
    var configuration = Configuration(
      done: Array(repeating: 0, count: operations.count / 64 + 1), state: model.initial)
    var seen: Set<Configuration> = [configuration]
    var steps: [Step] = []
    var longest: (order: [Int], stuckAt: Int) = ([], 0)
    var at = events[0].next
    var tried = 0
    // Event 0 stands before the first one, and behind the last one.
    while events[0].next != 0 {
      let event = events[at]
      if event.isCall {
        if let next = reach(event.operation, operations, from: configuration, &seen) {
          steps.append(Step(operation: event.operation, before: configuration, at: at))
          configuration = next
          Self.take(at, answers[event.operation], out: &events)
          at = events[0].next
        } else {
          at = event.next
        }
        continue
      }
      // Its operation has to be done by now, and was not.
      let time = operations[event.operation].end
      var isOn = false
      while tried < open.count, !isOn {
        let operation = open[tried]
        tried += 1
        guard operations[operation].begin <= time, !configuration.isDone(operation),
          let next = reach(operation, operations, from: configuration, &seen)
        else { continue }
        steps.append(Step(operation: operation, before: configuration, at: at))
        configuration = next
        isOn = true
      }
      if isOn {
        at = events[0].next
        tried = 0
        continue
      }
      if steps.count >= longest.order.count {
        longest = (steps.map { places[$0.operation] }, places[event.operation])
      }
      // Another order, or none.
      guard let last = steps.popLast() else {
        return Violation(key: key, order: longest.order, stuckAt: longest.stuckAt)
      }
      configuration = last.before
      if operations[last.operation].output == nil {
        at = last.at
        tried = open.firstIndex(of: last.operation)! + 1
      } else {
        Self.put(last.at, answers[last.operation], back: &events)
        at = events[last.at].next
        tried = 0
      }
    }
    return nil
  }

  /// What an operation leads to; nil if it cannot be done there, changes nothing that anybody was told of, or
  /// leads where the search has been.
  private func reach(
    _ number: Int, _ operations: [Operation], from configuration: Configuration,
    _ seen: inout Set<Configuration>
  ) -> Configuration? {
    let operation = operations[number]
    guard
      let state = model.state(
        after: operation.input, on: configuration.state, operation.output),
      operation.output != nil || state != configuration.state
    else { return nil }
    let next = configuration.after(number, state)
    return seen.insert(next).inserted ? next : nil
  }

  /// Questions and answers, of those that have both, in the order of their times; of two at the same time
  /// the question comes first, for nobody knows better. Also where each operation's answer is.
  private static func events(_ operations: [Operation]) -> (events: [Event], answers: [Int]) {
    var order: [(time: UInt64, isAnswer: Int, operation: Int)] = []
    for (i, operation) in operations.enumerated() where operation.output != nil {
      order.append((operation.begin, 0, i))
      order.append((operation.end, 1, i))
    }
    order.sort { $0 < $1 }
    var events = [Event(operation: -1, isCall: false)]
    var answers = Array(repeating: 0, count: operations.count)
    for (i, item) in order.enumerated() {
      if item.isAnswer == 1 { answers[item.operation] = i + 1 }
      events.append(
        Event(
          operation: item.operation, isCall: item.isAnswer == 0, previous: i,
          next: i + 1 < order.count ? i + 2 : 0))
    }
    events[0].next = order.isEmpty ? 0 : 1
    events[0].previous = order.count
    return (events, answers)
  }

  private static func take(_ call: Int, _ answer: Int, out events: inout [Event]) {
    for i in [call, answer] {
      events[events[i].previous].next = events[i].next
      events[events[i].next].previous = events[i].previous
    }
  }

  /// The reverse of `take`, in the reverse order.
  private static func put(_ call: Int, _ answer: Int, back events: inout [Event]) {
    for i in [answer, call] {
      events[events[i].previous].next = i
      events[events[i].next].previous = i
    }
  }
}
