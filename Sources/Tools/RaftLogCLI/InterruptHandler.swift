import LogIO
import RaftLogToolSupport
import Synchronization

/// Handles SIGINT, SIGTERM and SIGHUP.
///
/// The first signal stops standard input so that the command can shut down cleanly. A second signal
/// terminates the process immediately.
final class InterruptHandler: Sendable {
  private let receivedSignal = Atomic<Int32>(0)

  /// Installs the handler for the lifetime of the process. Call this before starting other threads,
  /// so that they inherit the signal mask.
  init(stopping input: StandardInput) {
    let signals = SignalSet.termination
    signals.block()
    let isStarted = BlockingThread.start { [self] in
      receivedSignal.store(signals.wait(), ordering: .releasing)
      input.stop()
      Program.terminate(signal: signals.wait())
    }
    // Fall back to the default signal actions, so that the process can still be terminated.
    if !isStarted { signals.unblock() }
  }

  /// The first signal received, if any.
  var signal: Int32? {
    let number = receivedSignal.load(ordering: .acquiring)
    return number == 0 ? nil : number
  }
}
