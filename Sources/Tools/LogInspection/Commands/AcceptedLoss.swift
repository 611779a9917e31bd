import ArgumentParser
import LogFormat
package import LogRecovery

/// The value of `--accept-loss`: `FIRST-LAST`, a single index, or the open range `FIRST-`.
package struct AcceptedLoss: ExpressibleByArgument {
  package var loss: Loss

  package init?(argument: String) {
    let parts = argument.split(separator: "-", omittingEmptySubsequences: false)
    guard parts.count <= 2, let first = LogIndex(parts[0]), first >= 1 else { return nil }
    if argument.hasSuffix("-") {
      loss = Loss(first: first)
    } else {
      guard let last = LogIndex(parts[parts.count - 1]), last >= first else { return nil }
      loss = Loss(first...last)
    }
  }
}
