import CoreMetrics
import LogFormat
import Logging

/// Exports the expiry times of the certificates in use, and logs those that need attention.
struct ExpiryReporter {
  private struct Report {
    let state: Validity.State
    let notAfter: Int
    let time: Int
  }

  private let node: NodeID
  private let metrics: any MetricsFactory
  private let logger: Logger
  /// The last report for each `Expiry.name`.
  private var reports: [String: Report] = [:]

  private static let reminderSeconds = 86400

  init(node: NodeID, metrics: any MetricsFactory, logger: Logger) {
    (self.node, self.metrics, self.logger) = (node, metrics, logger)
  }

  /// Reports each certificate when it or its state changes, and then once a day.
  mutating func update(_ expiries: [TLSContexts.Expiry], now: Int) {
    for expiry in expiries {
      let (state, notAfter) = (expiry.validity.state(at: now), expiry.validity.notAfter)
      if let last = reports[expiry.name], last.state == state, last.notAfter == notAfter,
        now - last.time < Self.reminderSeconds
      {
        continue
      }
      reports[expiry.name] = Report(state: state, notAfter: notAfter, time: now)
      Gauge(
        label: "raftlog.tls_certificate_expiry_timestamp_seconds",
        dimensions: [("node", "\(node)"), ("certificate", expiry.name)], factory: metrics
      ).record(notAfter)
      let metadata: Logger.Metadata = [
        "certificate": "\(expiry.name)", "path": "\(expiry.path)",
        "not_before": "\(WallClock.format(seconds: expiry.validity.notBefore))",
        "not_after": "\(WallClock.format(seconds: notAfter))",
      ]
      switch state {
      case .valid: break
      case .expiring: logger.warning("certificate expires soon", metadata: metadata)
      case .expired: logger.error("certificate has expired", metadata: metadata)
      case .notYetValid: logger.error("certificate is not yet valid", metadata: metadata)
      }
    }
  }
}
