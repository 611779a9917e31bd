#if HAS_TLS
  import NIOSSL
#endif

/// The period in which a certificate is valid, in seconds since the Unix epoch.
struct Validity {
  enum State {
    case notYetValid, valid, expiring, expired
  }

  let notBefore: Int
  let notAfter: Int

  private static let warningSecondsMax = 30 * 86400

  /// A certificate is `expiring` in the last quarter of its life, but for at most 30 days. Tools
  /// such as cert-manager renew when a third remains, so a timely renewal causes no warning.
  func state(at now: Int) -> State {
    if now < notBefore { return .notYetValid }
    if now >= notAfter { return .expired }
    return notAfter - now < min((notAfter - notBefore) / 4, Self.warningSecondsMax)
      ? .expiring : .valid
  }

  /// Completes a sentence about the certificate, or returns nil if it can be used at `now`.
  func problem(at now: Int) -> String? {
    switch state(at: now) {
    case .valid, .expiring: nil
    case .expired: "expired at \(WallClock.format(seconds: notAfter))"
    case .notYetValid: "is not yet valid; it starts at \(WallClock.format(seconds: notBefore))"
    }
  }
}

#if HAS_TLS
  extension Validity {
    init(_ certificate: NIOSSLCertificate) {
      self.init(notBefore: certificate.notValidBefore, notAfter: certificate.notValidAfter)
    }

    /// The validity of the first certificate to expire. `certificates` must not be empty.
    init(earliestOf certificates: [NIOSSLCertificate]) {
      self.init(certificates.min { $0.notValidAfter < $1.notValidAfter }!)
    }
  }
#endif
