/// A row of the recovery decision table, which classifies a finding and determines how recovery
/// handles it.
///
/// The raw value is the row's letter in `Docs/Internals/Recovery.md` and in the output of
/// `walinspect`. Recovery reports findings with any verdict other than `clean`.
public enum Verdict: String, Hashable, Sendable, CaseIterable {
  /// Verdict A: Nothing is wrong. For example, only zeros follow the last valid batch.
  case clean = "A"
  /// Verdict B: An interrupted write left zero sectors in the body of the last batch.
  case tornBody = "B"
  /// Verdict C: A write was interrupted. The frame's first sector contains only zeros, but nonzero
  /// bytes follow that sector.
  case tornFrame = "C"
  /// Verdict D: A torn write as in B or C is followed by frames with valid headers, none of which
  /// proves that the write was synced.
  case tornMultiple = "D"
  /// Verdict E: A frame is invalid in a way that a torn write cannot explain, but nothing proves
  /// that it was synced. The entries in this frame and later frames may have been acknowledged.
  case ambiguousTail = "E"
  /// Verdict F: A frame that is known to have been durable is invalid.
  case corruptBatch = "F"
  /// Verdict G: A frame has a valid checksum but is out of sequence.
  case corruptOrder = "G"
  /// Verdict H: Data follows the position at which the log was cleanly closed. This data was never
  /// acknowledged.
  case dataAfterClose = "H"
  /// Verdict I: A sealed segment's footer is invalid or does not match the file. The batches are
  /// intact.
  case badFooter = "I"
  /// Verdict J: A segment header is corrupt or unreadable and can be restored from the manifest.
  case badHeader = "J"
  /// Verdict K: One of the two vote files is missing, corrupt, unreadable or outdated.
  case badVoteCopy = "K"
  /// Verdict L: One of the two manifest copies is missing, corrupt, unreadable or outdated.
  case badManifestCopy = "L"
  /// Verdict M: A segment has ended but was not sealed yet.
  case unsealed = "M"
  /// Verdict N: A manifest ends with an incomplete edit that no frame references.
  case tornEdit = "N"
  /// Verdict O: A frame references an edit that is in neither manifest copy, or the copies
  /// contradict each other.
  case corruptManifest = "O"
  /// Verdict P: The directory contains a log but no usable manifest.
  case manifestLost = "P"
  /// Verdict Q: Neither vote file is usable, or the two files contradict each other.
  case voteLost = "Q"
  /// Verdict R: A segment that the manifest lists was overwritten by another segment, or is missing
  /// and may have contained entries.
  case lostFile = "R"
  /// Verdict S: A segment that the manifest does not list starts exactly where the log ends.
  case unlistedContinuation = "S"
  /// Verdict T: A file that the manifest does not list may contain data that exists nowhere else.
  case orphan = "T"
  /// Verdict U: A file is no longer needed, such as a preallocated segment, a temporary file or a
  /// redundant copy.
  case leftover = "U"
  /// Verdict V: The directory has no log, or the log's initialization was interrupted.
  case uninitialized = "V"
  /// Verdict W: A file uses a format version or feature that this version of raftlog does not
  /// support.
  case unsupported = "W"
  /// Verdict X: A segment belongs to another cluster.
  case foreign = "X"
  /// Verdict Y: An I/O error prevented reading data that recovery may need.
  case inputOutput = "Y"
  /// Verdict Z: An I/O error affects only bytes that the log does not need.
  case unusedSpace = "Z"
  /// Verdict AA: The watermark file is missing, corrupt or unreadable.
  case badWatermark = "AA"
  /// Verdict AB: A snapshot fails verification.
  case corruptSnapshot = "AB"
  /// Verdict AC: No valid snapshot holds the state or the membership that precedes the log.
  case snapshotLost = "AC"

  /// The seriousness of a finding, in increasing order. `walinspect` exits with the raw value.
  public enum Severity: Int, Sendable, Comparable, CaseIterable {
    /// No action is needed.
    case clean = 0
    /// The problem can be fixed without losing synced entries. Recovery normally fixes it when the
    /// log is opened. The exception is a bad digest or batch index in a footer, which recovery does
    /// not check and which requires `walinspect repair`.
    case recoverable = 1
    /// Acknowledged data is or may be corrupt.
    case corrupt = 2
    /// A required segment or the manifest is lost.
    case lost = 3
    /// A file has an unsupported format or belongs to another cluster, so the directory must not be
    /// modified.
    case refused = 4
    /// An I/O error occurred, so less severe findings may be inaccurate. Any finding with a read
    /// error has this severity, regardless of its verdict.
    case inputOutput = 5

    /// Returns whether `a` is less severe than `b`.
    public static func < (a: Severity, b: Severity) -> Bool { a.rawValue < b.rawValue }
  }

  /// The severity of a finding with this verdict, unless the finding involves a read error.
  public var severity: Severity {
    switch self {
    case .clean, .uninitialized, .unusedSpace: .clean
    case .tornBody, .tornFrame, .tornMultiple, .dataAfterClose, .badFooter, .badHeader,
      .badVoteCopy, .badManifestCopy, .unsealed, .tornEdit, .orphan, .leftover, .badWatermark:
      .recoverable
    // A standalone log opens after `voteLost`, but an acknowledged term and vote may be lost.
    case .ambiguousTail, .corruptBatch, .corruptOrder, .corruptManifest, .unlistedContinuation,
      .voteLost, .corruptSnapshot:
      .corrupt
    case .manifestLost, .lostFile, .snapshotLost: .lost
    case .unsupported, .foreign: .refused
    case .inputOutput: .inputOutput
    }
  }

  /// Whether a standalone log refuses to open until the problem is resolved.
  ///
  /// A cluster member also refuses to open after `voteLost`.
  public var preventsOpen: Bool {
    switch self {
    case .corruptBatch, .corruptOrder, .corruptManifest, .manifestLost, .lostFile,
      .unlistedContinuation, .unsupported, .foreign, .inputOutput:
      true
    default: false
    }
  }

  /// A short label for reports. Related verdicts may share a label.
  public var title: String {
    switch self {
    case .clean: "clean"
    case .tornBody, .tornFrame, .tornMultiple: "torn write"
    case .ambiguousTail: "ambiguous tail"
    case .unlistedContinuation: "unlisted segment"
    case .corruptBatch, .corruptOrder, .corruptManifest, .corruptSnapshot: "corrupt"
    case .snapshotLost: "snapshot lost"
    case .dataAfterClose, .badFooter, .badHeader, .badVoteCopy, .badManifestCopy, .badWatermark:
      "recoverable"
    case .unsealed: "unsealed"
    case .tornEdit: "torn edit"
    case .manifestLost: "manifest lost"
    case .voteLost: "vote lost"
    case .lostFile: "segment lost"
    case .orphan: "orphan"
    case .leftover: "leftover"
    case .uninitialized: "no log"
    case .unsupported: "unsupported"
    case .foreign: "foreign"
    case .inputOutput, .unusedSpace: "I/O error"
    }
  }

  /// A description for operators of how recovery handles this verdict, including any manual step.
  public var action: String {
    switch self {
    case .clean: "no action is needed"
    case .tornBody, .tornFrame, .tornMultiple:
      "recovery discards the incomplete write and everything after it; there is no record that "
        + "this data was synced"
    case .ambiguousTail:
      "recovery copies the data from this offset onward to quarantine/ and removes it from the "
        + "log; the removed entries may have been acknowledged"
    case .corruptBatch, .corruptOrder:
      "the log refuses to open until the segment is restored or the loss is accepted with "
        + "`walinspect repair`"
    case .dataAfterClose:
      "recovery discards the data from this offset onward; the log was closed cleanly before "
        + "this offset, so the data was never acknowledged"
    case .badFooter:
      "no entries are affected; recovery rebuilds the footer if it detects the problem; if the "
        + "finding remains after the log is opened, run `walinspect repair`"
    case .badWatermark: "no entries are affected; recovery rewrites the watermark file"
    case .corruptSnapshot: "the node moves the file to quarantine/ and starts without it"
    case .snapshotLost: "the node fetches the missing state from the leader"
    case .badHeader: "recovery restores the header from the manifest"
    case .badVoteCopy: "recovery rewrites both vote files from the newest valid copy"
    case .badManifestCopy: "recovery rewrites both manifests from the newest valid copy"
    case .unsealed: "recovery writes the footer and seals the segment"
    case .tornEdit: "recovery discards the incomplete manifest edit, which no frame references"
    case .corruptManifest, .manifestLost:
      "the log refuses to open; `walinspect repair` can rebuild the manifest from the segments"
    case .voteLost:
      "the last saved term and vote may be lost; a standalone log opens with no vote, one term "
        + "above the highest known term; a cluster member refuses to open"
    case .lostFile:
      "the log refuses to open until the file is restored or the loss is accepted with "
        + "`walinspect repair`"
    case .unlistedContinuation:
      "the log refuses to open because the manifest may have lost the edit that added this "
        + "segment; `walinspect repair` can add the segment to the log"
    case .orphan: "recovery moves the file to quarantine/ and does not replay its entries"
    case .leftover: "the log does not need this file; recovery deletes it if it exists"
    case .uninitialized: "opening the directory for writing creates a new log"
    case .unsupported:
      "the log refuses to open and is not modified; use the raftlog version that wrote this file"
    case .foreign:
      "the log refuses to open and is not modified; this file belongs to another cluster"
    case .inputOutput:
      "the log refuses to open and is not modified, because it may need the unreadable data; "
        + "resolve the I/O error and retry"
    case .unusedSpace:
      "no entries are affected, but the device may be failing; copy the log to a healthy device"
    }
  }
}
