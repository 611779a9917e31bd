import LogIO

/// Sleeps between polls of state that another process changes.
package enum Pause {
  /// Blocks the calling thread for `count` milliseconds. Returns immediately if the current command
  /// uses in-memory directories.
  package static func milliseconds(_ count: Int32) {
    // No other process can change in-memory directories, so waiting is pointless.
    if CommandEnvironment.current?.isInMemory == true { return }
    BlockingThread.sleep(for: .milliseconds(count))
  }
}
