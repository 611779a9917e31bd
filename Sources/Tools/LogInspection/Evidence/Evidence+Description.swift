import LogRecovery

/// One input to a recovery verdict, in machine-readable and human-readable form.
struct Fact {
  /// The JSON key.
  var name: String
  /// The JSON value, usually the name of an enum case.
  var value: String
  /// The text that `walinspect explain` prints.
  var words: String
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
    case .missing: "missing"
    case .unknown: "unknown"
    case .unknownKind: "unknownKind"
    case .unopenable: "unopenable"
    case .unusedSpace: "unusedSpace"
    }
  }

  var facts: [Fact] {
    switch self {
    case .segmentBreak(let facts): facts.facts
    case .header(let facts): [Fact(name: "header", value: "\(facts)", words: facts.words)]
    case .footer(let facts): [Fact(name: "footer", value: "\(facts)", words: facts.words)]
    case .unsealed:
      [
        Fact(
          name: "seal", value: "none",
          words: "the segment has ended, but its footer has not been written")
      ]
    case .manifest(let facts): facts.facts
    case .votes(let facts): facts.facts
    case .missing(let holdsEntries):
      [
        Fact(
          name: "holdsEntries", value: "\(holdsEntries)",
          words: holdsEntries
            ? "the missing file contained log entries"
            : "the missing file contained no log entries")
      ]
    case .unknown(let content, let isLive):
      [
        Fact(name: "content", value: "\(content)", words: content.words),
        Fact(
          name: "isLive", value: "\(isLive)",
          words: isLive ? "a writer has the log open" : "no writer has the log open"),
      ]
    case .unknownKind:
      [
        Fact(
          name: "frameKind", value: "unknown",
          words: "this version does not support the frame kind, and the frame cannot be skipped")
      ]
    case .unopenable(let file): [Fact(name: "file", value: "\(file)", words: file.words)]
    case .unusedSpace:
      [
        Fact(
          name: "space", value: "unused",
          words: "the unreadable range contains no entries or required metadata")
      ]
    }
  }
}

extension BreakFacts {
  fileprivate var facts: [Fact] {
    [
      Fact(name: "shape", value: shape.rawValue, words: shape.words),
      Fact(name: "later", value: later.rawValue, words: later.words),
      Fact(name: "watermark", value: "\(mark)", words: mark.words),
      Fact(name: "segment", value: "\(place)", words: place.words),
      Fact(name: "shutdown", value: "\(stop)", words: stop.words),
    ]
  }
}

extension BreakShape {
  fileprivate var words: String {
    switch self {
    case .zeros: "the file contains only zeros from this offset to its end"
    case .bodyCutByZeros:
      "the frame is valid, but its body has more zeroed sectors than were written, which is "
        + "typical of a torn write"
    case .bodyDamaged: "the frame is valid, but its body is corrupt with no sign of a torn write"
    case .frameMissing: "expected a frame, but found zeros followed by more data"
    case .frameDamaged: "expected a frame, but found invalid data"
    case .outOfOrder: "the frame is valid but out of sequence"
    case .fileEnds: "the file is shorter than its original size, which a crash cannot cause"
    case .unreadable: "reading the frame or its body failed with an I/O error"
    }
  }
}

extension LaterFrames {
  fileprivate var words: String {
    switch self {
    case .none: "no valid frame follows"
    case .notVouching: "valid frames follow, but none proves that this frame was synced"
    case .vouching: "a later valid frame proves that this frame was synced"
    }
  }
}

extension BreakFacts.WatermarkPosition {
  fileprivate var words: String {
    switch self {
    case .above: "neither the manifest nor a recorded sync proves that the frame was durable"
    case .atOrBelow: "the manifest or a recorded sync proves that the frame was durable"
    }
  }
}

extension BreakFacts.Place {
  fileprivate var words: String {
    switch self {
    case .active: "the frame is in the active segment"
    case .ended: "the frame is before the recorded end of a completed segment"
    }
  }
}

extension BreakFacts.Stop {
  fileprivate var words: String {
    switch self {
    case .clean: "the log was closed cleanly"
    case .unclean: "the process or host stopped without closing the log"
    case .live: "a writer has the log open"
    }
  }
}

extension HeaderFacts {
  fileprivate var words: String {
    switch self {
    case .valid: "the header is valid"
    case .damaged: "the header is corrupt; the manifest has a copy of its fields"
    case .undelivered: "reading the header failed; the manifest has a copy of its fields"
    case .otherSegment: "the header is valid, but the manifest expects a different segment"
    case .otherGroup: "the header is valid, but belongs to another cluster"
    case .newer: "the header was written by a newer version"
    }
  }
}

extension FooterFacts {
  fileprivate var words: String {
    switch self {
    case .valid: "the footer matches the manifest"
    case .damaged: "the footer or the file size is wrong; all batches are present"
    case .undelivered: "reading the footer failed; all batches are present"
    }
  }
}

extension UnopenableFile {
  fileprivate var words: String {
    switch self {
    case .denied: "the current user does not have permission to read the file"
    case .symbolicLink: "the path is a symbolic link, which is not followed"
    case .notAFile: "the path is a directory, pipe, socket or device instead of a regular file"
    case .failed: "the file exists, but opening it failed"
    }
  }
}

extension ManifestFacts {
  fileprivate var facts: [Fact] {
    [
      Fact(name: "first", value: "\(first)", words: "the first copy " + first.words),
      Fact(name: "second", value: "\(second)", words: "the second copy " + second.words),
      Fact(name: "order", value: "\(order)", words: order.words),
      Fact(
        name: "referencesMissingEdit", value: "\(isCarriedBeyond)",
        words: isCarriedBeyond
          ? "a frame refers to a manifest edit that is missing from both copies"
          : "no frame refers to a missing manifest edit"),
      Fact(
        name: "isInitialized", value: "\(isBorn)",
        words: isBorn ? "the directory contains a log" : "the directory has no trace of a log"),
    ]
  }
}

extension ManifestFacts.Copy {
  fileprivate var words: String {
    switch self {
    case .missing: "is missing"
    case .unusable: "is invalid"
    case .newerFormat: "was written by a newer version"
    case .undelivered: "cannot be read because of an I/O error"
    case .clean: "is valid"
    case .damagedTail: "has invalid data after its last valid edit"
    case .undeliveredTail: "has unreadable sectors after its last valid edit"
    }
  }
}

extension ManifestFacts.Order {
  fileprivate var words: String {
    switch self {
    case .same: "neither copy is ahead of the other"
    case .firstIsLonger: "the first copy has edits that are missing from the second"
    case .secondIsLonger: "the second copy has edits that are missing from the first"
    case .conflict: "the copies have different contents for the same edit"
    }
  }
}

extension VoteFacts {
  fileprivate var facts: [Fact] {
    [
      Fact(name: "first", value: "\(first)", words: "the first copy " + first.words),
      Fact(name: "second", value: "\(second)", words: "the second copy " + second.words),
      Fact(name: "order", value: "\(order)", words: order.words),
    ]
  }
}

extension VoteFacts.Copy {
  fileprivate var words: String {
    switch self {
    case .missing: "is missing"
    case .unusable: "is invalid"
    case .newerFormat: "was written by a newer version"
    case .undelivered: "cannot be read because of an I/O error"
    case .usable: "is valid"
    }
  }
}

extension VoteFacts.Order {
  fileprivate var words: String {
    switch self {
    case .same: "no valid copies disagree"
    case .different: "one copy is older than the other"
    case .conflict: "the copies have the same generation but different contents"
    }
  }
}

extension UnknownFile {
  fileprivate var words: String {
    switch self {
    case .unreadable: "the file is named like a segment, but its header is invalid"
    case .newer: "the file was written by a newer version"
    case .otherGroup: "the file belongs to another cluster"
    case .empty: "the segment belongs to this log, but contains no frames"
    case .continues: "the segment contains frames and starts where the log ends"
    case .copy: "the segment is an unfinished copy, and all of its entries are also in the log"
    case .stray:
      "the segment has frames that do not continue the log, or is a copy with entries that "
        + "exist nowhere else"
    case .unfinished: "the file is preallocated, temporary, or already dropped from the log"
    case .undelivered:
      "an I/O error prevents identifying the segment, which may contain entries that exist "
        + "nowhere else"
    }
  }
}
