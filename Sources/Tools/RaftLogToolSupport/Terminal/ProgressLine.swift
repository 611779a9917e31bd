/// A progress indicator on standard error.
///
/// The indicator appears only on a terminal and only after the first second. It is erased on
/// deinitialization.
package final class ProgressLine {
  private let label: String
  private let terminal = Terminal.error
  private let start = ContinuousClock.now
  private var lastShown: ContinuousClock.Instant?

  private static let initialDelay = Duration.seconds(1)
  private static let interval = Duration.milliseconds(100)

  package init(_ label: String) { self.label = label }

  deinit { clear() }

  /// Shows a progress bar.
  package func show(_ done: Int, of total: Int) {
    guard total > 0, isDue() else { return }
    StandardError.progress(Self.renderBar(label, done: done, of: total, on: terminal))
  }

  /// Shows a progress bar for a fraction from 0 through 1.
  package func show(fraction: Double) { show(Int(fraction * 1000), of: 1000) }

  /// Shows a message, for work without a known total.
  package func show(_ text: @autoclosure () -> String) {
    guard isDue() else { return }
    StandardError.progress("\(label): \(text())")
  }

  private func isDue() -> Bool {
    guard terminal.isTerminal else { return false }
    let now = ContinuousClock.now
    guard now - start >= Self.initialDelay, now - (lastShown ?? start) >= Self.interval else {
      return false
    }
    lastShown = now
    return true
  }

  /// Erases the indicator and moves the cursor to the start of the line.
  package func clear() {
    guard lastShown != nil else { return }
    lastShown = nil
    StandardError.progress("")
  }

  /// Renders the progress bar one column narrower than the terminal, so that it does not wrap.
  static func renderBar(_ label: String, done: Int, of total: Int, on terminal: Terminal) -> String
  {
    let fraction = min(Double(done) / Double(total), 1)
    let percent = "\(Int(fraction * 100))%".leftPadded(4)
    let width = max(terminal.width - label.count - percent.count - 3, 1)
    return "\(label) \(terminal.bar(Int(fraction * Double(width)), of: width)) \(percent)"
  }
}
