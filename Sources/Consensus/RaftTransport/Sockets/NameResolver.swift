package import NIOCore

/// Resolves the host names of one node, so that a slow name delays neither other names nor the
/// caller's other candidate addresses.
///
/// Every request starts a new lookup, unless one is running for that name. A request waits for at
/// most `timeout`. After that, or if the name service fails, it receives the name's previous
/// addresses, if any. The lookup continues, and its answer serves the caller's next attempt.
///
/// All state is confined to the event loop.
package final class NameResolver: @unchecked Sendable {
  /// Starts a lookup and passes its outcome to the event loop, unless that has shut down.
  package typealias Lookup = (String, @escaping @Sendable (NameLookup.Outcome) -> Void) -> Void

  private struct Request {
    let promise: EventLoopPromise<[SocketAddress]>
    let timer: Scheduled<Void>
  }

  package static let timeout = TimeAmount.seconds(1)
  /// The limit on running lookups, each of which has a thread, and on remembered names. It exceeds
  /// the number of peers that handshakes can make a node dial; see `AddressBook`.
  package static let namesMax = 128

  private let loop: any EventLoop
  private let lookup: Lookup
  /// The waiting requests for each name whose lookup is running.
  private var running: [String: [Request]] = [:]
  private var known: [String: [SocketAddress]] = [:]
  private var isClosed = false

  package init(loop: any EventLoop, lookup: @escaping Lookup) {
    self.loop = loop
    self.lookup = lookup
  }

  /// Returns the addresses of a host name or IP address. Their ports are unspecified.
  package func resolve(_ host: String) -> EventLoopFuture<[SocketAddress]> {
    guard !isClosed else { return loop.makeFailedFuture(ChannelError.ioOnClosedChannel) }
    if let address = try? SocketAddress(ipAddress: host, port: 0) {
      return loop.makeSucceededFuture([address])
    }
    let isRunning = running[host] != nil
    guard isRunning || running.count < Self.namesMax else {
      return loop.makeCompletedFuture(
        addresses(of: host, or: NameLookup.Failure(host, "too many lookups are unanswered")))
    }
    let promise = loop.makePromise(of: [SocketAddress].self)
    let timer = loop.scheduleTask(in: Self.timeout) { [self] in
      running[host]?.removeAll { $0.promise.futureResult === promise.futureResult }
      promise.completeWith(addresses(of: host, or: NameLookup.Failure(host, "no answer yet")))
    }
    running[host, default: []].append(Request(promise: promise, timer: timer))
    if !isRunning { lookup(host) { [weak self] in self?.lookupFinished(host, $0) } }
    return promise.futureResult
  }

  /// Fails all waiting and future requests, without waiting for the running lookups.
  package func close() {
    isClosed = true
    for request in exchange(&running, with: [:]).values.joined() {
      request.timer.cancel()
      request.promise.fail(ChannelError.ioOnClosedChannel)
    }
  }

  private func lookupFinished(_ host: String, _ outcome: NameLookup.Outcome) {
    let result: Result<[SocketAddress], any Error>
    switch outcome {
    case .success(let addresses):
      if known[host] == nil, known.count >= Self.namesMax { known.remove(at: known.startIndex) }
      known[host] = addresses
      result = .success(addresses)
    case .failure(let failure):
      if failure.isUnknownName { known[host] = nil }
      result = addresses(of: host, or: failure)
    }
    for request in running.removeValue(forKey: host) ?? [] {
      request.timer.cancel()
      request.promise.completeWith(result)
    }
  }

  private func addresses(of host: String, or failure: NameLookup.Failure)
    -> Result<[SocketAddress], any Error>
  {
    known[host].map { .success($0) } ?? .failure(failure)
  }
}
