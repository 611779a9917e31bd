package import CoreMetrics
import Synchronization

/// A swift-metrics backend that exports the Prometheus text format.
///
/// Metrics with the same type, label and dimensions share one value. Updating a value takes no
/// lock.
package final class MetricsRegistry: MetricsFactory {
  private enum Value {
    case counter(CounterValue)
    case gauge(GaugeValue)
    case histogram(HistogramValue)

    var type: String {
      switch self {
      case .counter: "counter"
      case .gauge: "gauge"
      case .histogram: "histogram"
      }
    }
  }

  /// All series, keyed by metric name and then by formatted label set.
  private let values = Mutex<[String: [String: Value]]>([:])

  package init() {}

  private func findOrCreate(
    _ label: String, _ suffix: String, _ dimensions: [(String, String)], _ make: () -> Value
  ) -> Value {
    let name = Self.sanitizedName(label) + suffix
    let labels = dimensions.sorted { $0 < $1 }.map {
      "\(Self.sanitizedName($0.0))=\"\(Self.escaped($0.1))\""
    }
    .joined(separator: ",")
    return values.withLock { values in
      if let value = values[name]?[labels] { return value }
      let value = make()
      values[name, default: [:]][labels] = value
      return value
    }
  }

  /// Replaces every character other than an ASCII letter or digit with an underscore.
  private static func sanitizedName(_ label: String) -> String {
    String(label.map { $0.isASCII && ($0.isLetter || $0.isNumber) ? $0 : "_" })
  }

  private static func escaped(_ value: String) -> String {
    value.replacing("\\", with: "\\\\").replacing("\"", with: "\\\"").replacing("\n", with: "\\n")
  }

  private func unregister(_ handler: AnyObject) {
    values.withLock { values in
      for (name, series) in values {
        let remaining = series.filter { _, value in
          switch value {
          case .counter(let value): value !== handler
          case .gauge(let value): value !== handler
          case .histogram(let value): value !== handler
          }
        }
        if remaining.count != series.count { values[name] = remaining.isEmpty ? nil : remaining }
      }
    }
  }

  // MARK: MetricsFactory

  private func counter(_ label: String, _ dimensions: [(String, String)]) -> CounterValue {
    guard
      case .counter(let value) = findOrCreate(
        label, "_total", dimensions, { .counter(CounterValue()) })
    else { preconditionFailure("the suffix _total is reserved for counters") }
    return value
  }

  private func gauge(_ label: String, _ dimensions: [(String, String)]) -> GaugeValue {
    // If a metric of another type already has this name and these dimensions, return a gauge that
    // is not exported.
    guard case .gauge(let value) = findOrCreate(label, "", dimensions, { .gauge(GaugeValue()) })
    else {
      return GaugeValue()
    }
    return value
  }

  private func histogram(
    _ label: String, _ suffix: String, _ dimensions: [(String, String)], _ bounds: [Double]
  ) -> HistogramValue {
    guard
      case .histogram(let value) = findOrCreate(
        label, suffix, dimensions, { .histogram(HistogramValue(bounds)) })
    else { return HistogramValue(bounds) }
    return value
  }

  package func makeCounter(
    label: String, dimensions: [(String, String)]
  ) -> any CounterHandler { counter(label, dimensions) }

  package func makeFloatingPointCounter(
    label: String, dimensions: [(String, String)]
  ) -> any FloatingPointCounterHandler { counter(label, dimensions) }

  package func makeMeter(
    label: String, dimensions: [(String, String)]
  ) -> any MeterHandler { gauge(label, dimensions) }

  package func makeRecorder(
    label: String, dimensions: [(String, String)], aggregate: Bool
  ) -> any RecorderHandler {
    aggregate
      ? histogram(label, "", dimensions, HistogramValue.sizeBounds) : gauge(label, dimensions)
  }

  package func makeTimer(
    label: String, dimensions: [(String, String)]
  ) -> any TimerHandler { histogram(label, "_seconds", dimensions, HistogramValue.latencyBounds) }

  package func destroyCounter(_ handler: any CounterHandler) { unregister(handler) }
  package func destroyFloatingPointCounter(_ handler: any FloatingPointCounterHandler) {
    unregister(handler)
  }
  package func destroyMeter(_ handler: any MeterHandler) { unregister(handler) }
  package func destroyRecorder(_ handler: any RecorderHandler) { unregister(handler) }
  package func destroyTimer(_ handler: any TimerHandler) { unregister(handler) }

  // MARK: Export

  /// All metrics in the Prometheus text exposition format, version 0.0.4.
  package var prometheusText: String {
    let values = values.withLock { $0 }
    var text = ""
    for (name, series) in values.sorted(by: { $0.key < $1.key }) {
      guard let first = series.first?.value else { continue }
      text += "# TYPE \(name) \(first.type)\n"
      for (labels, value) in series.sorted(by: { $0.key < $1.key }) {
        switch value {
        case .counter(let value): text += Self.line(name, labels, value.value)
        case .gauge(let value): text += Self.line(name, labels, value.value)
        case .histogram(let value): text += Self.lines(name, labels, value)
        }
      }
    }
    return text
  }

  private static func line(_ name: String, _ labels: String, _ value: Double) -> String {
    let number = value == value.rounded() && abs(value) < 1e15 ? "\(Int64(value))" : "\(value)"
    return labels.isEmpty ? "\(name) \(number)\n" : "\(name){\(labels)} \(number)\n"
  }

  private static func lines(_ name: String, _ labels: String, _ value: HistogramValue) -> String {
    let counts = value.counts
    var text = ""
    var cumulative: UInt64 = 0
    for (i, count) in counts.enumerated() {
      cumulative += count
      let bound = i < value.bounds.count ? "\(value.bounds[i])" : "+Inf"
      let bucketLabels = labels + (labels.isEmpty ? "" : ",") + "le=\"\(bound)\""
      text += line(name + "_bucket", bucketLabels, Double(cumulative))
    }
    return text + line(name + "_sum", labels, value.sum)
      + line(name + "_count", labels, Double(cumulative))
  }

  /// Returns a timer's bucket bounds in seconds and its non-cumulative counts, or `nil` if no timer
  /// has this label. `counts` has one more element than `bounds`, for values above the highest
  /// bound.
  package func timerBuckets(_ label: String) -> (bounds: [Double], counts: [UInt64])? {
    values.withLock { values in
      guard
        case .histogram(let value)? = values[Self.sanitizedName(label) + "_seconds"]?.first?.value
      else {
        return nil
      }
      return (value.bounds, value.counts)
    }
  }
}
