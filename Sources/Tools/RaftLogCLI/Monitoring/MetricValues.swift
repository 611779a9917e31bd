import CoreMetrics
import Synchronization

/// A `Double` with lock-free atomic updates.
struct AtomicDouble: ~Copyable, Sendable {
  private let bits = Atomic<UInt64>(0)

  var value: Double { Double(bitPattern: bits.load(ordering: .relaxed)) }

  func set(_ value: Double) { bits.store(value.bitPattern, ordering: .relaxed) }

  func add(_ amount: Double) {
    var old = bits.load(ordering: .relaxed)
    while true {
      let new = (Double(bitPattern: old) + amount).bitPattern
      let (exchanged, current) = bits.compareExchange(
        expected: old, desired: new, ordering: .relaxed)
      if exchanged { return }
      old = current
    }
  }
}

/// The thread-safe value of a Prometheus counter.
final class CounterValue: CounterHandler, FloatingPointCounterHandler {
  private let storage = AtomicDouble()

  var value: Double { storage.value }
  func increment(by amount: Int64) { storage.add(Double(amount)) }
  func increment(by amount: Double) { storage.add(amount) }
  func reset() { storage.set(0) }
}

/// The thread-safe value of a Prometheus gauge.
final class GaugeValue: MeterHandler, RecorderHandler {
  private let storage = AtomicDouble()

  var value: Double { storage.value }
  func set(_ value: Int64) { storage.set(Double(value)) }
  func set(_ value: Double) { storage.set(value) }
  func increment(by amount: Double) { storage.add(amount) }
  func decrement(by amount: Double) { storage.add(-amount) }
  func record(_ value: Int64) { storage.set(Double(value)) }
  func record(_ value: Double) { storage.set(value) }
}

/// The thread-safe buckets and sum of a Prometheus histogram.
final class HistogramValue: TimerHandler, RecorderHandler {
  /// Bucket bounds for timers, in seconds. They double from 20 µs to about 10 s.
  static let latencyBounds = (0..<20).map { 0.00002 * Double(1 << $0) }
  /// Bucket bounds for recorders. They double from 1 to 2^29.
  static let sizeBounds = (0..<30).map { Double(1 << $0) }

  /// The inclusive upper bound of each bucket. One extra bucket counts larger values.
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
