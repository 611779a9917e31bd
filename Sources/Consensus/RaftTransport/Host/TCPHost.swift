// TCPHost: a place for a node with sockets, real threads and the system's clock.
//
// What must always hold: sockets are read on the loop on which the node lives, so that a message is decoded, stepped
// and answered without passing to another thread.

package import LogFormat
import LogIO
package import Logging
package import NIOCore
import NIOPosix
import Raft
package import RaftNode
package import RaftRuntime
import Synchronization
import SystemPackage

package final class TCPHost: NodeHost, @unchecked Sendable {
  private let group: MultiThreadedEventLoopGroup
  /// Where the node lives, and whoever wants to be near it.
  package let loop: any EventLoop
  private let workers: [HostLane: Worker]
  private let logger: Logger
  /// Nil where everybody may listen.
  package let encryption: ServerTLS?
  /// True once the loop takes nothing more.
  private let isOver = Mutex(false)
  /// What the loop is to do: what comes together is one task of it. Apart from the lock above, which is held while the loop is
  /// woken: it would run into that at once.
  private let calls = Mutex<[Call]>([])

  // On the loop.
  private var links: [PeerLink] = []
  private weak var delegate: (any PeerDelegate)?
  private var listener: (any Channel)?
  private var hasParted = false

  /// In a structure: an array would wrap the closure itself whenever it comes or goes.
  private struct Call { let work: @Sendable () -> Void }

  /// Starts the threads: one for the loop, and one a lane.
  ///
  /// - Parameters:
  ///   - logger: is told of peers that come, go, and are refused.
  ///   - certificates: peers and clients are spoken to with TLS; nil for in the clear.
  /// - Throws: `NodeError` where the system has none for the lanes, or the certificates cannot be used.
  package init(logger: Logger, certificates: Certificates? = nil) throws {
    encryption = try certificates.map { try $0.encryption() }
    var workers: [HostLane: Worker] = [:]
    do throws(Errno) {
      for lane in HostLane.allCases { workers[lane] = try Worker() }
    } catch {
      for worker in workers.values { worker.end() }
      throw NodeError(code: .threads, message: "no thread could be started: \(error)")
    }
    self.workers = workers
    self.logger = logger
    // Last: it has a thread that goes on where nobody ends it.
    group = MultiThreadedEventLoopGroup(numberOfThreads: 1)
    loop = group.next()
  }

  package var now: Duration { BootClock.now }
  package var timeOfDay: UInt64 { WallClock.milliseconds }
  package var isOnLoop: Bool { loop.inEventLoop }
  package func nextRandom() -> UInt64 { UInt64.random(in: 0 ... .max) }

  @discardableResult
  package func execute(_ work: @escaping @Sendable () -> Void) -> Bool {
    isOver.withLock { isOver in
      guard !isOver else { return false }
      let isFirst = calls.withLock { calls in
        calls.append(Call(work: work))
        return calls.count == 1
      }
      if isFirst { loop.execute { [self] in answerCalls() } }
      return true
    }
  }

  private func answerCalls() {
    let waiting = calls.withLock { calls in
      defer { calls = [] }
      return calls
    }
    for call in waiting { call.work() }
  }

  package func execute(at time: Duration, _ work: @escaping @Sendable () -> Void) {
    let (seconds, attoseconds) = max(time - now, .zero).components
    loop.scheduleTask(
      in: .nanoseconds(seconds * 1_000_000_000 + attoseconds / 1_000_000_000), work)
  }

  @discardableResult
  package func execute(on lane: HostLane, _ work: @escaping @Sendable () -> Void) -> Bool {
    workers[lane]!.enqueue(work)
  }

  package func sleep(_ time: Duration) { BlockingThread.sleep(for: time) }

  package func shutdown() async {
    isOver.withLock { $0 = true }
    // What the loop had taken may give lanes something to do.
    try? await loop.submit {}.get()
    for lane in HostLane.allCases { await workers[lane]!.finish() }
    try? await group.shutdownGracefully()
  }

  // MARK: Peers

  package func listen(as own: PeerAddress, _ delegate: any PeerDelegate) {
    self.delegate = delegate
    PeerListener(logger: logger, delegate: delegate, encryption: encryption).listen(
      on: own, loop: loop
    )
    .whenComplete { [self] result in
      switch result {
      case .success(let channel):
        if hasParted { return channel.close(promise: nil) }
        listener = channel
        for link in links { link.connect() }
      case .failure(let error): delegate.cannotListen(SocketError.reason(of: error))
      }
    }
  }

  package func connect(_ places: [PeerAddress]) {
    guard !hasParted, let delegate, let peer = places.first?.id else { return }
    if let link = links.first(where: { $0.peer == peer }) { return link.move(to: places) }
    let link = PeerLink(places, loop: loop, logger: logger, delegate: delegate) {
      [loop, encryption] place, prepare in
      place.dial(on: loop, encryption, prepare)
    }
    links.append(link)
    if listener != nil { link.connect() }
  }

  package func disconnect(_ peer: NodeID) {
    guard let i = links.firstIndex(where: { $0.peer == peer }) else { return }
    links.remove(at: i).close()
  }

  package func send(_ packet: Packet) -> Bool {
    links.first { $0.peer == packet.envelope.to }?.send(packet) ?? false
  }

  package func flush() { for link in links { link.flush() } }
  package func announce() { for link in links { link.announce() } }

  package func closeAll() {
    hasParted = true
    for link in links { link.close() }
    listener?.close(promise: nil)
  }
}
