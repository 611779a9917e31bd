import ArgumentParser
import LogFormat
import LogRecovery
import RaftLogToolSupport

/// The `walinspect terms` command.
struct Terms: InspectCommand {
  static let format = "walinspect.terms/1"
  static let configuration = CommandConfiguration(
    abstract: "Prints the index range of each term.")

  @OptionGroup var options: CommonOptions

  func inspect(_ report: Report) throws -> ExitStatus {
    let original = try Inspection(options.path)
    let inspection = try original.requireReadable()
    let segments = try inspection.summaries()
    let spans = TermSpan.spans(of: segments, from: inspection.firstIndex)
    for span in spans {
      try report.add(fields: span.write) {
        ["term \(span.term): \(RangeFormat.entries(span.firstIndex, span.lastIndex))"]
      }
    }
    let last = segments.last?.lastIndex ?? 0
    let gaps = TermSpan.gaps(in: spans, from: inspection.firstIndex, to: last)
    for gap in gaps {
      Output.printDiagnostic(
        "cannot determine the term of \(RangeFormat.entries(gap)) because of damage")
    }
    try report.flush()
    let isEndKnown = try !inspection.view().endsInDamage
    if !isEndKnown { Output.printDiagnostic("damage hides any terms after entry \(last)") }
    let lost = original.findings.filter { $0.verdict == .lostFile }
    for finding in lost { Output.printDiagnostic("\(finding)") }
    return try original.doubts().report(isComplete: gaps.isEmpty && isEndKnown && lost.isEmpty)
  }
}

/// A range of consecutive entries with the same term.
struct TermSpan: Hashable {
  var firstIndex: LogIndex
  var lastIndex: LogIndex
  var term: Term

  func write(to json: inout JSONWriter) {
    json.indices(firstIndex, lastIndex)
    json.field("term", term)
  }

  /// Returns the term spans of the log, omitting entries whose term is unknown because of damage.
  static func spans(of segments: [SegmentSummary], from first: LogIndex) -> [TermSpan] {
    var spans: [TermSpan] = []
    for segment in segments {
      for (i, run) in segment.termRuns.enumerated() {
        // Term runs from a corrupt file may be out of order, so guard against underflow and empty
        // spans.
        let next = i + 1 < segment.termRuns.count ? segment.termRuns[i + 1].firstIndex : nil
        let last = next.map { $0 > 0 ? min($0 - 1, segment.termsEnd) : 0 } ?? segment.termsEnd
        let span = TermSpan(firstIndex: max(run.firstIndex, first), lastIndex: last, term: run.term)
        if span.firstIndex <= span.lastIndex { add(span, to: &spans) }
      }
    }
    return spans
  }

  /// Returns the ranges from `first` through `last` that no span covers.
  static func gaps(
    in spans: [TermSpan], from first: LogIndex, to last: LogIndex
  ) -> [ClosedRange<LogIndex>] {
    var gaps: [ClosedRange<LogIndex>] = []
    var next = first
    for span in spans {
      if span.firstIndex > next { gaps.append(next...span.firstIndex - 1) }
      next = max(next, span.lastIndex + 1)
    }
    if next <= last { gaps.append(next...last) }
    return gaps
  }

  private static func add(_ span: TermSpan, to spans: inout [TermSpan]) {
    if let last = spans.last, last.term == span.term, last.lastIndex < span.firstIndex,
      span.firstIndex - last.lastIndex == 1
    {
      spans[spans.count - 1].lastIndex = span.lastIndex
    } else {
      spans.append(span)
    }
  }
}
