import ArgumentParser
import LogFormat
package import LogRecovery

/// The value of `--accept-loss`: `FIRST-LAST`, a single index, or the open range `FIRST-`.
package struct AcceptedLoss: ExpressibleByArgument {
  package var loss: Loss

  package init?(argument: String) {
    if argument.hasSuffix("-") {
      guard let first = LogIndex(argument.dropLast()), first >= 1 else { return nil }
      loss = Loss(first: first)
    } else {
      guard let range = IndexRange(argument: argument) else { return nil }
      loss = Loss(range.indices)
    }
  }
}
