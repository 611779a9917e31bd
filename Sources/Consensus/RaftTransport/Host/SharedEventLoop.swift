import NIOCore
import NIOPosix
import RaftRuntime
import Synchronization

/// Tracks the timers and channels that a node has on an event loop of the application, so that
/// they can be removed without shutting the loop down. Mutable state is confined to the loop.
final class SharedEventLoop: @unchecked Sendable {
  /// Runs an action once all closures that capture it have been released.
  ///
  /// An event loop that has shut down discards a task without completing its future. The release
  /// of the task is the only sign of that.
  private final class ReleaseAction: Sendable {
    private let action: @Sendable () -> Void
    init(_ action: @escaping @Sendable () -> Void) { self.action = action }
    deinit { action() }
  }

  let loop: any EventLoop
  private var timers: [UInt64: Scheduled<Void>] = [:]
  private var lastTimerID: UInt64 = 0
  private var channels: [ObjectIdentifier: any Channel] = [:]
  private var isClosed = false
  private let hasLoopExited = Atomic(false)

  init(in group: any EventLoopGroup) throws(NodeError) {
    loop = group.next()
    guard ClientBootstrap(validatingGroup: loop) != nil else {
      throw NodeError(
        code: .invalidOptions,
        message: "\(type(of: group)) is not supported; pass a MultiThreadedEventLoopGroup")
    }
    probe()
    if hasLoopExited.load(ordering: .relaxed) {
      throw NodeError(
        code: .invalidOptions,
        message: "the event loop group has been shut down; pass one that outlives the node")
    }
  }

  /// Sets `hasLoopExited` before returning if the loop discards tasks. Does not block.
  private func probe() {
    let didRun = Atomic(false)
    let release = ReleaseAction { [self] in
      if !didRun.load(ordering: .relaxed) { hasLoopExited.store(true, ordering: .relaxed) }
    }
    loop.execute { withExtendedLifetime(release) { didRun.store(true, ordering: .relaxed) } }
  }

  /// Schedules work that `close` cancels.
  @discardableResult
  func schedule(at deadline: NIODeadline, _ work: @escaping @Sendable () -> Void)
    -> Scheduled<Void>?
  {
    loop.assertInEventLoop()
    guard !isClosed else { return nil }
    lastTimerID += 1
    let timer = loop.scheduleTask(deadline: deadline) { [self, id = lastTimerID] in
      if timers.removeValue(forKey: id) != nil { work() }
    }
    timers[lastTimerID] = timer
    return timer
  }

  /// Calls `handler` on the loop if the application shuts the loop down before `close`.
  func onExit(_ handler: @escaping @Sendable () -> Void) {
    // An exiting loop fails its remaining timers.
    schedule(at: .now() + .hours(1)) { [self] in onExit(handler) }?.futureResult
      .whenFailure { [self] _ in
        guard !isClosed else { return }
        (isClosed, timers) = (true, [:])
        hasLoopExited.store(true, ordering: .relaxed)
        handler()
      }
  }

  /// Registers a new channel for `close`. Throws if that has already been called.
  func register(_ channel: any Channel) throws {
    guard !isClosed else { throw ChannelError.ioOnClosedChannel }
    let id = ObjectIdentifier(channel)
    channels[id] = channel
    channel.closeFuture.whenComplete { [self] _ in channels[id] = nil }
  }

  /// Waits for the tasks already submitted, then cancels all timers and closes all channels.
  func close() async {
    guard !hasLoopExited.load(ordering: .relaxed) else { return }
    await withCheckedContinuation { continuation in
      let release = ReleaseAction { continuation.resume() }
      loop.execute { [self] in
        isClosed = true
        for timer in exchange(&timers, with: [:]).values { timer.cancel() }
        for channel in channels.values {
          channel.closeFuture.whenComplete { _ in withExtendedLifetime(release) {} }
          channel.close(promise: nil)
        }
      }
    }
  }
}
