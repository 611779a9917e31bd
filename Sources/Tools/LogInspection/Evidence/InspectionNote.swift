import LogFormat
import LogRecovery
import RaftLogToolSupport

/// An informational message about a file. Unlike a finding, it does not describe damage.
struct InspectionNote {
  let file: String
  var offset: Int?
  let detail: String

  func write(to json: inout JSONWriter) {
    json.field("file", file)
    json.field("offset", offset ?? 0)
    json.field("detail", detail)
  }

  var line: String {
    let position = offset.map { " at byte \($0)" } ?? ""
    return TextFormat.escaped("note: \(file)\(position): \(detail)")
  }
}

extension Inspection {
  /// All notes about the log. The list is complete only after a full scan.
  var notes: [InspectionNote] {
    let padding = segments.flatMap { segment in
      (segment.scan?.corruptPaddingOffsets ?? []).map { offset in
        InspectionNote(
          file: fileName(segment.record), offset: offset,
          detail: "the frame's padding is corrupt; no data is affected")
      }
    }
    return padding + originNotes + lossNotes + nodeNotes
  }

  /// Notes for an unfinished bootstrap and for a pending loss record.
  private var nodeNotes: [InspectionNote] {
    var notes: [InspectionNote] = []
    if isBootstrapping {
      notes.append(
        InspectionNote(
          file: DirectoryEvidence.FileNames.bootstrap,
          detail: "the node has not finished bootstrapping or joining a cluster"))
    }
    if let vote = evidence.vote, vote.lossRecord != nil,
      let copy = evidence.votes.firstIndex(where: { $0.file == vote })
    {
      notes.append(
        InspectionNote(
          file: VoteFile.names[copy],
          detail: "a loss record is pending: the node may have lost acknowledged entries and "
            + "cannot become leader until it has caught up from a leader"))
    }
    return notes
  }

  /// Notes for segments that were repaired from peers or transferred from another node.
  private var originNotes: [InspectionNote] {
    segments.compactMap { segment in
      let detail: String
      switch segment.record.purpose {
      case .repaired:
        let entries = RangeFormat.entries(segment.record.firstIndex, segment.record.end?.index)
        detail = "\(entries), repaired from peers; any copy of the original is in quarantine/"
      case .transferred: detail = "transferred unmodified from another node"
      case .roll, .copyForward, .rebuilt, .repacked: return nil
      }
      return InspectionNote(file: fileName(segment.record), offset: 0, detail: detail)
    }
  }

  /// One note for each range in `knownLosses`, if the manifest is lost. Otherwise the list is
  /// empty, because the findings already identify the damaged entries.
  private var lossNotes: [InspectionNote] {
    guard let lost = findings.first(where: { $0.verdict == .manifestLost }) else { return [] }
    return knownLosses().map { loss in
      let end = loss.isOpenEnded ? " (last index unknown)" : ""
      return InspectionNote(
        file: lost.file, offset: lost.offset ?? 0,
        detail: "missing or separated from the log by a gap: \(loss)\(end)")
    }
  }
}
