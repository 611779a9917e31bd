import ArgumentParser
import LogFormat

/// An inclusive index range on the command line, written as `FIRST-LAST` or as a single index.
struct IndexRange: ExpressibleByArgument {
  var indices: ClosedRange<LogIndex>

  init?(argument: String) {
    let parts = argument.split(separator: "-", omittingEmptySubsequences: false)
    guard parts.count <= 2, let first = parts.first.flatMap({ LogIndex($0) }), first >= 1,
      let last = parts.last.flatMap({ LogIndex($0) }), last >= first
    else { return nil }
    indices = first...last
  }
}
