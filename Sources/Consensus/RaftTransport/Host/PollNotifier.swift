import NIOCore
import NIOPosix
import SystemPackage

/// Runs work after the event loop has polled its sockets.
///
/// SwiftNIO polls only when no task is ready, so even a timer can run without a poll before it. This
/// handler sends itself a byte through a pipe, which only a poll can deliver.
///
/// All state is confined to the event loop.
final class PollNotifier: ChannelInboundHandler, @unchecked Sendable {
  typealias InboundIn = ByteBuffer

  private var channel: (any Channel)?
  private var hasPipe = false
  private var waiting: [WorkItem] = []

  /// Creates the pipe on `loop`, once. It closes with the loop, or with `shared`.
  func open(on loop: any EventLoop, shared: SharedEventLoop?) {
    guard !hasPipe else { return }
    #if os(Linux)
      guard let pipe = try? FileDescriptor.pipe(options: .closeOnExec) else { return }
    #else
      guard let pipe = try? FileDescriptor.pipe() else { return }
    #endif
    hasPipe = true
    NIOPipeBootstrap(group: loop)
      .channelInitializer { [self] channel in
        loop.makeCompletedFuture {
          try shared?.register(channel)
          try channel.pipeline.syncOperations.addHandler(self)
        }
      }
      .takingOwnershipOfDescriptors(input: pipe.readEnd.rawValue, output: pipe.writeEnd.rawValue)
      .whenSuccess { [self] in channel = $0 }
  }

  /// Returns false, and discards `work`, if the pipe is not open.
  func notify(_ work: @escaping @Sendable () -> Void) -> Bool {
    guard let channel else { return false }
    waiting.append(WorkItem(run: work))
    if waiting.count == 1 { channel.writeAndFlush(ByteBuffer(bytes: [0]), promise: nil) }
    return true
  }

  func channelRead(context: ChannelHandlerContext, data: NIOAny) {
    // Tasks run after the other sockets of this poll.
    for item in exchange(&waiting, with: []) { context.eventLoop.execute(item.run) }
  }

  func channelInactive(context: ChannelHandlerContext) { (channel, waiting) = (nil, []) }
}
