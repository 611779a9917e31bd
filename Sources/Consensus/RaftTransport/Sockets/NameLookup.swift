import LogIO
package import NIOCore
import RaftRuntime

#if canImport(Darwin)
  import Darwin
#elseif canImport(Musl)
  import Musl
#else
  import Glibc
#endif

/// Calls `getaddrinfo`, which can block for any length of time and cannot be cancelled.
///
/// Each call has a detached thread of its own, for which nothing has to wait. SwiftNIO's resolver
/// instead runs all lookups of an event loop on one serial queue.
package enum NameLookup {
  /// The reason that a host name has no addresses.
  package struct Failure: Error, CustomStringConvertible {
    package let description: String
    /// True if the name does not exist, as opposed to a failure of the name service.
    package let isUnknownName: Bool

    package init(_ host: String, _ reason: String, isUnknownName: Bool = false) {
      description = "cannot resolve \(host): \(reason)"
      self.isUnknownName = isUnknownName
    }
  }

  /// At least one address, or the failure. The ports are unspecified.
  package typealias Outcome = Result<[SocketAddress], Failure>

  private static let addressesMax = 32

  /// Starts a lookup. `completion` is called once, on an unspecified thread.
  package static func start(_ host: String, _ completion: @escaping @Sendable (Outcome) -> Void) {
    if !BlockingThread.start({ completion(lookUp(host)) }) {
      completion(.failure(Failure(host, "cannot start a thread")))
    }
  }

  /// Resolves a host name or IP address. Gives up after `timeout`, or if the task is cancelled.
  package static func addresses(of host: String, timeout: Duration) async -> Outcome {
    if let address = try? SocketAddress(ipAddress: host, port: 0) { return .success([address]) }
    let answer = Promise<[SocketAddress], Failure>()
    start(host) { answer.complete($0) }
    let timer = Task {
      try await Task.sleep(for: timeout)
      answer.complete(.failure(Failure(host, "no answer within \(timeout)")))
    }
    defer { timer.cancel() }
    return await answer.resultUnlessCancelled() ?? .failure(Failure(host, "cancelled"))
  }

  private static func lookUp(_ host: String) -> Outcome {
    var hints = unsafe addrinfo()
    unsafe hints.ai_protocol = CInt(IPPROTO_TCP)
    var list: UnsafeMutablePointer<addrinfo>? = nil
    let status = unsafe getaddrinfo(host, nil, &hints, &list)
    guard status == 0 else {
      let reason = unsafe String(cString: gai_strerror(status))
      return .failure(Failure(host, reason, isUnknownName: status == EAI_NONAME))
    }
    defer { unsafe freeaddrinfo(list) }
    var addresses: [SocketAddress] = []
    var next = unsafe list
    while addresses.count < addressesMax, let info = unsafe next?.pointee {
      let address = unsafe UnsafeRawPointer(info.ai_addr!)
      if unsafe info.ai_family == AF_INET {
        addresses.append(SocketAddress(unsafe address.load(as: sockaddr_in.self), host: host))
      } else if unsafe info.ai_family == AF_INET6 {
        addresses.append(SocketAddress(unsafe address.load(as: sockaddr_in6.self), host: host))
      }
      unsafe next = info.ai_next
    }
    return addresses.isEmpty ? .failure(Failure(host, "it has no IP address")) : .success(addresses)
  }
}
