import Logging

/// Decides when changed certificate files replace the ones in use.
///
/// The reloader compares the files' contents. Unlike inotify or timestamps, this detects every way
/// of replacing a file, including a swap of a symbolic link in any component of its path.
struct CertificateReloader {
  private typealias Reading = Result<TLSContexts.Files, TLSFailure>

  private(set) var current: TLSContexts
  private let paths: Certificates
  private let logger: Logger
  private var lastReading: Reading
  /// The outcome of parsing `lastReading`, or nil if it has not been parsed.
  private var candidate: Result<TLSContexts, TLSFailure>?
  private var isFailureLogged = false

  init(_ paths: Certificates, logger: Logger) throws(TLSFailure) {
    current = try TLSContexts(TLSContexts.Files(paths))
    lastReading = .success(current.files)
    self.paths = paths
    self.logger = logger
  }

  /// Reads the files, and returns true if they have replaced `current`. This blocks.
  mutating func poll(now: Int) -> Bool {
    let reading = Reading { () throws(TLSFailure) in try TLSContexts.Files(paths) }
    // Wait for two equal readings, because a partly written bundle can be well-formed.
    guard reading == lastReading else {
      (lastReading, candidate, isFailureLogged) = (reading, nil, false)
      return false
    }
    guard reading != .success(current.files) else { return false }
    let parsed =
      candidate
      ?? reading.flatMap { files in Result { () throws(TLSFailure) in try TLSContexts(files) } }
    candidate = parsed
    do throws(TLSFailure) {
      let contexts = try parsed.get()
      // Repeat this check on each poll, because its result depends on the time.
      try checkUsable(contexts, now: now)
      current = contexts
      logger.notice("certificates reloaded", metadata: ["path": "\(paths.certificate)"])
      return true
    } catch {
      if !exchange(&isFailureLogged, with: true) {
        logger.error(
          "certificate reload failed; keeping the previous certificates",
          metadata: ["reason": "\(error)"])
      }
      return false
    }
  }

  /// Throws if `contexts` fail the self-test that the current ones pass. If both fail, there is
  /// nothing to protect, and peers may trust a CA that this node's own bundle does not list.
  private func checkUsable(_ contexts: TLSContexts, now: Int) throws(TLSFailure) {
    if contexts.canConnectToItself() || !current.canConnectToItself() { return }
    for expiry in contexts.expiries.prefix(2) {
      if let problem = expiry.validity.problem(at: now) {
        throw TLSFailure("a certificate in \(expiry.path) \(problem)")
      }
    }
    throw TLSFailure(
      "\(paths.certificate) is not signed by a CA in \(paths.authority), or does not allow both "
        + "server and client authentication")
  }
}
