// The numbers behind counters, gauges and histograms.
//
// What must always hold: they are changed by any thread at any time, and no count is lost.

import CoreMetrics
import Synchronization

/// A number with a fraction that many threads add to.
struct AtomicDouble: ~Copyable, Sendable {
  private let bits = Atomic<UInt64>(0)

  var value: Double { Double(bitPattern: bits.load(ordering: .relaxed)) }

  func set(_ value: Double) { bits.store(value.bitPattern, ordering: .relaxed) }

  func add(_ amount: Double) {
    var old = bits.load(ordering: .relaxed)
    while true {
      let new = (Double(bitPattern: old) + amount).bitPattern
      let (done, found) = bits.compareExchange(expected: old, desired: new, ordering: .relaxed)
      if done { return }
      old = found
    }
  }
}

final class CounterValue: CounterHandler, FloatingPointCounterHandler {
  private let number = AtomicDouble()

  var value: Double { number.value }
  func increment(by amount: Int64) { number.add(Double(amount)) }
  func increment(by amount: Double) { number.add(amount) }
  func reset() { number.set(0) }
}

final class GaugeValue: MeterHandler, RecorderHandler {
  private let number = AtomicDouble()

  var value: Double { number.value }
  func set(_ value: Int64) { number.set(Double(value)) }
  func set(_ value: Double) { number.set(value) }
  func increment(by amount: Double) { number.add(amount) }
  func decrement(by amount: Double) { number.add(-amount) }
  func record(_ value: Int64) { number.set(Double(value)) }
  func record(_ value: Double) { number.set(value) }
}

final class HistogramValue: TimerHandler, RecorderHandler {
  /// Upper bounds, each twice the one before.
  static let seconds = (0..<20).map { 0.00002 * Double(1 << $0) }
  static let sizes = (0..<30).map { Double(1 << $0) }

  let bounds: [Double]
  private let buckets: [AtomicCount]
  private let total = AtomicDouble()

  private final class AtomicCount: Sendable {
    let value = Atomic<UInt64>(0)
  }

  init(_ bounds: [Double]) {
    self.bounds = bounds
    buckets = (0...bounds.count).map { _ in AtomicCount() }
  }

  var counts: [UInt64] { buckets.map { $0.value.load(ordering: .relaxed) } }
  var sum: Double { total.value }

  func record(_ value: Double) {
    let bucket = bounds.firstIndex { value <= $0 } ?? bounds.count
    buckets[bucket].value.wrappingAdd(1, ordering: .relaxed)
    total.add(value)
  }

  func record(_ value: Int64) { record(Double(value)) }
  func recordNanoseconds(_ duration: Int64) { record(Double(duration) / 1e9) }
}
