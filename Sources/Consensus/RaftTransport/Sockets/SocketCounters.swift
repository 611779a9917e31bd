package import NIOCore

/// The kernel's view of a TCP connection. The counters are zero on systems other than Linux.
package struct SocketCounters {
  /// The bytes that have arrived, whether or not they have been read. A half-close counts as one.
  private(set) var receivedBytes = 0
  /// An estimate of the bytes that were written and have not reached the other host.
  package private(set) var undeliveredBytes = 0

  /// Reads the counters. Call this on the channel's event loop.
  package init(of channel: any Channel) {
    #if os(Linux)
      guard let socket = channel as? any SocketOptionProvider else { return }
      // TCP_INFO, as the words of `struct tcp_info`. On the event loop, the result is immediate.
      let result: EventLoopFuture<SIMD64<UInt32>> = socket.unsafeGetSocketOption(
        level: .tcp, name: NIOBSDSocket.Option(rawValue: 11))
      var info = SIMD64<UInt32>()
      result.assumeIsolated().whenSuccess { info = $0 }
      let (segmentBytes, unacknowledgedSegments, unsentBytes) = (info[4], info[6], info[36])
      receivedBytes = Int(info[33]) << 32 | Int(info[32])
      undeliveredBytes = Int(unsentBytes) + Int(unacknowledgedSegments) * Int(segmentBytes)
    #endif
  }
}
