import LogRecovery

/// One input to a recovery verdict, in machine-readable and human-readable form.
struct EvidenceField {
  /// The JSON key.
  var name: String
  /// The JSON value, usually the name of an enum case.
  var value: String
  /// The text that `walinspect explain` prints.
  var explanation: String

  init(_ name: String, _ value: some Any, _ explanation: String) {
    (self.name, self.value, self.explanation) = (name, "\(value)", explanation)
  }
}

extension Evidence {
  /// The name of the evidence kind in JSON output.
  var kind: String {
    switch self {
    case .segmentBreak: "segmentBreak"
    case .header: "header"
    case .footer: "footer"
    case .unsealed: "unsealed"
    case .manifest: "manifest"
    case .votes: "votes"
    case .snapshot: "snapshot"
    case .watermark: "watermark"
    case .missing: "missing"
    case .unlisted: "unknown"
    case .unknownKind: "unknownKind"
    case .unopenable: "unopenable"
    case .unusedSpace: "unusedSpace"
    }
  }

  var fields: [EvidenceField] {
    switch self {
    case .segmentBreak(let facts): facts.fields
    case .header(let facts): [EvidenceField("header", facts, facts.explanation)]
    case .footer(let facts): [EvidenceField("footer", facts, facts.explanation)]
    case .unsealed:
      [EvidenceField("seal", "none", "the segment has ended, but its footer has not been written")]
    case .manifest(let facts): facts.fields
    case .votes(let facts): facts.fields
    case .watermark, .snapshot: []
    case .missing(holdsEntries: true):
      [EvidenceField("holdsEntries", true, "the missing file contained log entries")]
    case .missing(holdsEntries: false):
      [EvidenceField("holdsEntries", false, "the missing file contained no log entries")]
    case .unlisted(let content, let isLive):
      [
        EvidenceField("content", content, content.explanation),
        EvidenceField("isLive", isLive, "\(isLive ? "a" : "no") writer has the log open"),
      ]
    case .unknownKind:
      [
        EvidenceField(
          "frameKind", "unknown",
          "this version does not support the frame kind, and the frame cannot be skipped")
      ]
    case .unopenable(let file): [EvidenceField("file", file, file.explanation)]
    case .unusedSpace:
      [
        EvidenceField(
          "space", "unused", "the unreadable range contains no entries or required metadata")
      ]
    }
  }
}

extension BreakFacts {
  fileprivate var fields: [EvidenceField] {
    [
      EvidenceField("shape", shape, shape.explanation),
      EvidenceField("later", later, later.explanation),
      EvidenceField("watermark", durableOrdinal, durableOrdinal.explanation),
      EvidenceField("segment", segment, segment.explanation),
      EvidenceField("shutdown", shutdown, shutdown.explanation),
    ]
  }
}

extension BreakShape {
  fileprivate var explanation: String {
    switch self {
    case .zeros: "the file contains only zeros from this offset to its end"
    case .bodyTorn:
      "the frame header is valid, but its body has more zeroed sectors than were written, which is "
        + "typical of a torn write"
    case .bodyCorrupt:
      "the frame header is valid, but its body is corrupt with no sign of a torn write"
    case .frameMissing: "expected a frame, but found zeros followed by more data"
    case .frameCorrupt: "expected a frame, but found invalid data"
    case .outOfOrder: "the frame header is valid but out of sequence"
    case .fileTruncated: "the file is shorter than its original size, which a crash cannot cause"
    case .unreadable: "reading the frame or its body failed with an I/O error"
    }
  }
}

extension LaterFrames {
  fileprivate var explanation: String {
    switch self {
    case .none: "no valid frame follows"
    case .inconclusive: "valid frames follow, but none proves that this frame was synced"
    case .proveDurable: "a later valid frame proves that this frame was synced"
    }
  }
}

extension BreakFacts.OrdinalPosition {
  fileprivate var explanation: String {
    switch self {
    case .above:
      "neither the watermark file nor any other file records a sync of this frame"
    case .atOrBelow: "a recorded sync proves that the frame was durable"
    }
  }
}

extension BreakFacts.SegmentState {
  fileprivate var explanation: String {
    switch self {
    case .active: "the frame is in the active segment"
    case .ended: "the frame is before the recorded end of a completed segment"
    }
  }
}

extension BreakFacts.Shutdown {
  fileprivate var explanation: String {
    switch self {
    case .clean: "the log was closed cleanly"
    case .unclean: "the process or host stopped without closing the log"
    case .live: "a writer has the log open"
    }
  }
}

extension HeaderFacts {
  fileprivate var explanation: String {
    switch self {
    case .valid: "the header is valid"
    case .corrupt: "the header is corrupt; the manifest has a copy of its fields"
    case .unreadable: "reading the header failed; the manifest has a copy of its fields"
    case .otherSegment: "the header is valid, but the manifest expects a different segment"
    case .otherGroup: "the header is valid, but belongs to another cluster"
    case .unsupportedFormat: "the header has an unsupported format"
    }
  }
}

extension FooterFacts {
  fileprivate var explanation: String {
    switch self {
    case .valid: "the footer matches the manifest"
    case .corrupt: "the footer or the file size is wrong; all batches are present"
    case .unreadable: "reading the footer failed; all batches are present"
    }
  }
}

extension UnopenableFile {
  fileprivate var explanation: String {
    switch self {
    case .denied: "the current user does not have permission to read the file"
    case .symbolicLink: "the path is a symbolic link, which is not followed"
    case .notAFile: "the path is a directory, pipe, socket or device instead of a regular file"
    case .failed: "the file exists, but opening it failed"
    }
  }
}

extension ManifestFacts {
  fileprivate var fields: [EvidenceField] {
    [
      EvidenceField("first", first, "MANIFEST-0 " + first.explanation),
      EvidenceField("second", second, "MANIFEST-1 " + second.explanation),
      EvidenceField("order", order, order.explanation),
      EvidenceField(
        "referencesMissingEdit", referencesMissingEdit,
        referencesMissingEdit
          ? "another file refers to a manifest edit that is missing from both copies"
          : "no other file refers to a missing manifest edit"),
      EvidenceField(
        "isInitialized", isInitialized,
        isInitialized ? "the directory contains a log" : "the directory has no trace of a log"),
    ]
  }
}

extension ManifestFacts.Copy {
  fileprivate var explanation: String {
    switch self {
    case .missing: "is missing"
    case .unusable: "is invalid"
    case .unsupportedFormat: "has an unsupported format"
    case .unreadable: "cannot be read because of an I/O error"
    case .clean: "is valid"
    case .corruptTail: "has invalid data after its last valid edit"
    case .unreadableTail: "has unreadable sectors after its last valid edit"
    }
  }
}

extension ManifestFacts.Order {
  fileprivate var explanation: String {
    switch self {
    case .same: "neither copy is ahead of the other"
    case .firstIsLonger: "MANIFEST-0 has edits that are missing from MANIFEST-1"
    case .secondIsLonger: "MANIFEST-1 has edits that are missing from MANIFEST-0"
    case .conflict: "the copies have different contents for the same edit"
    }
  }
}

extension VoteFacts {
  fileprivate var fields: [EvidenceField] {
    [
      EvidenceField("first", first, "vote-0 " + first.explanation),
      EvidenceField("second", second, "vote-1 " + second.explanation),
      EvidenceField("order", order, first == .usable && second == .usable ? order.explanation : ""),
    ]
  }
}

extension VoteFacts.Copy {
  fileprivate var explanation: String {
    switch self {
    case .missing: "is missing"
    case .unusable: "is invalid"
    case .unsupportedFormat: "has an unsupported format"
    case .unreadable: "cannot be read because of an I/O error"
    case .usable: "is valid"
    }
  }
}

extension VoteFacts.Order {
  fileprivate var explanation: String {
    switch self {
    case .same: "the copies agree"
    case .different: "one copy is older than the other"
    case .conflict: "the copies have the same generation but different contents"
    }
  }
}

extension UnlistedFileKind {
  fileprivate var explanation: String {
    switch self {
    case .invalidHeader: "the file is named like a segment, but its header is invalid"
    case .unsupportedFormat: "the file has an unsupported format"
    case .otherGroup: "the file belongs to another cluster"
    case .empty: "the segment belongs to this log, but contains no frames"
    case .continuesLog: "the segment contains frames and starts where the log ends"
    case .redundantCopy:
      "the segment is an unfinished copy, and all of its entries are also in the log"
    case .orphan:
      "the segment has frames that do not continue the log, or is a copy with entries that "
        + "exist nowhere else"
    case .leftover: "the file is preallocated, temporary, or already dropped from the log"
    case .unreadable:
      "an I/O error prevents identifying the segment, which may contain entries that exist "
        + "nowhere else"
    }
  }
}
