#if HAS_TLS
  import NIOCore
  import NIOSSL
  import NIOTLS

  /// Follows a TLS handler in the pipeline, and replaces its errors with `TLSFailure`.
  ///
  /// BoringSSL reports every unacceptable certificate with the same code, so this handler examines
  /// the remote certificate to tell expiry from the other causes.
  final class TLSErrorHandler: ChannelInboundHandler {
    typealias InboundIn = ByteBuffer

    private enum State {
      case handshaking, established, rejected
    }

    private var state = State.handshaking

    /// The alerts with which the remote host rejects the local certificate. In TLS 1.3, a client
    /// receives them after its own side of the handshake has completed.
    private static let rejections = [
      // The alert is the same for both ends of the validity period.
      "ALERT_CERTIFICATE_EXPIRED":
        "the remote host rejected the local certificate as expired or not yet valid",
      "ALERT_UNKNOWN_CA": "the remote host does not trust the CA of the local certificate",
      "ALERT_CERTIFICATE_REQUIRED": "the remote host requires a client certificate",
      "ALERT_BAD_CERTIFICATE": "the remote host rejected the local certificate",
      "ALERT_UNSUPPORTED_CERTIFICATE":
        "the remote host rejected the local certificate; check its extended key usage",
    ]

    private static let handshakeErrors = [
      "WRONG_VERSION_NUMBER": "the remote host is not using TLS",
      "HTTP_REQUEST": "the remote host sent plain HTTP instead of TLS",
      "EOF during handshake": "the connection closed during the TLS handshake",
    ]

    func channelRead(context: ChannelHandlerContext, data: NIOAny) {
      if state != .rejected { context.fireChannelRead(data) }
    }

    func userInboundEventTriggered(context: ChannelHandlerContext, event: Any) {
      if case .handshakeCompleted? = event as? TLSUserEvent {
        // A resumed session skips verification, and can outlive its certificate.
        if let failure = validityFailure(context) {
          state = .rejected
          context.fireErrorCaught(failure)
          return context.close(promise: nil)
        }
        state = .established
      }
      context.fireUserInboundEventTriggered(event)
    }

    func errorCaught(context: ChannelHandlerContext, error: any Error) {
      switch error {
      // The input ended without a close_notify, and the usual event for its end follows. Every
      // protocol here delimits its messages, and the remote host may still be reading.
      case NIOSSLError.uncleanShutdown: break
      case is NIOSSLError, is BoringSSLError, is NIOSSLExtraError:
        context.fireErrorCaught(explain(error, context))
      default: context.fireErrorCaught(error)
      }
    }

    private func validityFailure(_ context: ChannelHandlerContext) -> TLSFailure? {
      guard let certificate = try? context.pipeline.syncOperations.nioSSL_peerCertificate(),
        let problem = Validity(certificate).problem(at: WallClock.seconds)
      else { return nil }
      return TLSFailure("the remote certificate \(problem)", kind: .certificate)
    }

    private func explain(_ error: any Error, _ context: ChannelHandlerContext) -> TLSFailure {
      func rejected(_ reason: String) -> TLSFailure { TLSFailure(reason, kind: .certificate) }
      if error as? NIOSSLExtraError == .failedToValidateHostname {
        return rejected("the remote certificate is for another host")
      }
      // NIOSSL exposes BoringSSL's reason codes only as text.
      let text = "\(error)"
      if text.contains("CERTIFICATE_VERIFY_FAILED") {
        return validityFailure(context)
          ?? rejected(
            "the remote certificate has no valid chain to a trusted CA, or has the wrong key usage")
      }
      if text.contains("PEER_DID_NOT_RETURN_A_CERTIFICATE") {
        return rejected("the remote host presented no certificate")
      }
      if let alert = Self.rejections.first(where: { text.contains($0.key) }) {
        return rejected(alert.value)
      }
      guard state == .established else {
        let known = Self.handshakeErrors.first { text.contains($0.key) }
        return TLSFailure(known?.value ?? Self.reasonCode(in: text), kind: .handshake)
      }
      return TLSFailure(Self.reasonCode(in: text))
    }

    private static func reasonCode(in text: String) -> String {
      let reason = text.split(separator: "OPENSSL_internal:").dropFirst().first ?? text[...]
      return "TLS: \(reason.prefix { $0 != " " })"
    }
  }
#endif
