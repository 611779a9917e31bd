/// Something that a simulation counts. The raw value is its label in reports, and must be unique
/// among the events of one `Explorer`.
package protocol SimulationEvent: Sendable {
  var rawValue: String { get }

  /// The number of seeds from which `--require-coverage` fails a search in which the event never
  /// occurred, or `nil` if the event is only reported. The default is 1.
  var seedsMin: Int? { get }
}

extension SimulationEvent {
  package var seedsMin: Int? { 1 }
}

/// How often each event occurred in one or more runs.
package struct EventCounts: Sendable {
  private var counts: [String: Int] = [:]

  package init() {}

  package subscript(event: some SimulationEvent) -> Int {
    get { counts[event.rawValue] ?? 0 }
    set { counts[event.rawValue] = newValue }
  }

  mutating func add(_ other: EventCounts) { counts.merge(other.counts, uniquingKeysWith: +) }
}
