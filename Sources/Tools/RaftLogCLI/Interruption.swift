import LogIO
import RaftLogToolSupport
import Synchronization

/// Handles SIGINT, SIGTERM and SIGHUP.
///
/// The first signal stops standard input so that the command can shut down cleanly. A second signal
/// terminates the process immediately.
final class Interruption: Sendable {
  private let number = Atomic<Int32>(0)

  /// Installs the handler for the lifetime of the process. Call this before starting other threads,
  /// so that they inherit the signal mask.
  init(of input: StandardInput) {
    let signals = SignalSet.ending
    signals.block()
    let isStarted = BlockingThread.start { [self] in
      number.store(signals.wait(), ordering: .releasing)
      input.stop()
      Program.end(by: signals.wait())
    }
    // Fall back to the default signal actions, so that the process can still be terminated.
    if !isStarted { signals.unblock() }
  }

  /// The first signal received, if any.
  var signal: Int32? {
    let number = number.load(ordering: .acquiring)
    return number == 0 ? nil : number
  }
}
