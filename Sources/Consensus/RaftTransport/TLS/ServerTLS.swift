import CoreMetrics
import LogFormat
import LogIO
import Logging
package import NIOCore
import RaftRuntime
import Synchronization
import SystemPackage

/// Adds TLS to a node's connections, with the latest usable version of its certificate files.
///
/// A connection keeps the certificates with which it was established. The files are polled on a
/// dedicated thread, so that a hung file system blocks neither the event loop nor a lane.
package final class ServerTLS: Sendable {
  /// The other end of an inbound connection.
  package enum Remote: Sendable {
    /// Must present a certificate of the peer CA.
    case peer
    /// Must present a certificate only if there is a client CA.
    case client
  }

  private let contexts: Mutex<TLSContexts>
  private let isStopped = Atomic(false)
  private let parker = Parker()

  private static let pollInterval = Duration.milliseconds(500)

  /// Loads the files, reports their expiry and starts polling them until `stop`. This blocks.
  ///
  /// An expired certificate is not an error, so that the node recovers once it is renewed.
  init(
    _ paths: Certificates, node: NodeID, metrics: any MetricsFactory, logger: Logger
  ) throws(NodeError) {
    let reloader: CertificateReloader
    do {
      reloader = try CertificateReloader(paths, logger: logger)
    } catch {
      throw NodeError(code: .invalidOptions, message: "TLS: \(error)")
    }
    contexts = Mutex(reloader.current)
    var reporter = ExpiryReporter(node: node, metrics: metrics, logger: logger)
    reporter.update(reloader.current.expiries, now: WallClock.seconds)
    do {
      _ = try BlockingThread { [self, reporter] in poll(reloader, reporter) }
    } catch {
      throw NodeError(code: .threadCreationFailed, message: "cannot start a thread: \(error)")
    }
  }

  private func poll(_ reloader: CertificateReloader, _ reporter: ExpiryReporter) {
    var (reloader, reporter) = (reloader, reporter)
    while true {
      parker.park(timeout: Self.pollInterval)
      if isStopped.load(ordering: .relaxed) { return }
      let now = WallClock.seconds
      if reloader.poll(now: now) { contexts.withLock { $0 = reloader.current } }
      reporter.update(reloader.current.expiries, now: now)
    }
  }

  /// Makes the polling thread exit. Does not wait, because the thread may be blocked in a read.
  func stop() {
    isStopped.store(true, ordering: .relaxed)
    parker.wake()
  }

  /// Adds TLS to an inbound connection. Call this before adding any other handler.
  package func addServerHandler(_ channel: any Channel, for remote: Remote) throws {
    try contexts.withLock { $0 }.addServerHandler(channel, for: remote)
  }

  /// Adds TLS to an outbound connection; see `ClientTLS.addClientHandler`.
  package func addClientHandler(_ channel: any Channel, host: String) throws {
    try contexts.withLock { $0 }.addClientHandler(channel, host: host)
  }
}
