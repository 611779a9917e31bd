/// An observation about a log directory, reduced to the facts that determine its `Verdict`.
package enum Evidence: Hashable, Sendable {
  /// A position where a valid frame was expected but not found.
  case segmentBreak(BreakFacts)
  /// The header of a segment listed in the manifest.
  case header(HeaderFacts)
  /// The footer of a sealed segment.
  case footer(FooterFacts)
  /// A segment that has ended but is not sealed.
  case unsealed
  case manifest(ManifestFacts)
  case votes(VoteFacts)
  /// The watermark file is missing or is not intact.
  case watermark(isUnsupportedFormat: Bool)
  /// A snapshot is corrupt, or a required snapshot is missing.
  case snapshot(isMissing: Bool)
  /// A segment listed in the manifest is missing.
  case missing(holdsEntries: Bool)
  /// A file is not listed in the manifest. `isLive` is true if a writer has the directory locked.
  case unlisted(UnlistedFileKind, isLive: Bool)
  /// A frame uses a kind or feature that this version does not support and must not ignore.
  case unknownKind
  /// A segment listed in the manifest exists but cannot be read at all.
  case unopenable(UnopenableFile)
  /// A read error affects only bytes that the log does not need.
  case unusedSpace
}

/// The facts that determine the verdict for a `SegmentBreak`.
package struct BreakFacts: Hashable, Sendable {
  /// The broken frame's position relative to the durable ordinal, which is the highest ordinal
  /// known to have been synced.
  package enum OrdinalPosition: Hashable, Sendable, CaseIterable {
    /// The broken frame is above that ordinal, so only a later frame can prove it was durable.
    case above
    /// The broken frame is known to have been durable.
    case atOrBelow
  }
  package enum SegmentState: Hashable, Sendable, CaseIterable {
    /// The break is in the active segment.
    case active
    /// The break is in an earlier segment, before the end recorded in the manifest.
    case ended
  }
  package enum Shutdown: Hashable, Sendable, CaseIterable {
    /// The manifest records that the log was closed.
    case clean
    case unclean
    /// A writer still has the log open.
    case live
  }

  package var shape: BreakShape
  package var later: LaterFrames
  package var durableOrdinal: OrdinalPosition
  package var segment: SegmentState
  package var shutdown: Shutdown
  /// Whether read errors may hide evidence that the broken frame was synced. A later frame header
  /// would record the sync, and that header could be in an unreadable sector.
  package var mayHaveUnreadableProof: Bool

  package init(
    shape: BreakShape, later: LaterFrames, durableOrdinal: OrdinalPosition, segment: SegmentState,
    shutdown: Shutdown,
    mayHaveUnreadableProof: Bool = false
  ) {
    self.mayHaveUnreadableProof = mayHaveUnreadableProof
    self.shape = shape
    self.later = later
    self.durableOrdinal = durableOrdinal
    self.segment = segment
    self.shutdown = shutdown
  }
}

/// The condition of a listed segment's header.
package enum HeaderFacts: Hashable, Sendable, CaseIterable {
  case valid
  /// The header is invalid. The manifest has the fields needed to restore it.
  case corrupt
  /// An I/O error prevented reading the header. The manifest has the fields needed to restore it.
  case unreadable
  /// The header is valid but belongs to another segment, so the listed segment is missing.
  case otherSegment
  case otherGroup
  case unsupportedFormat
}

/// The condition of the footer of a sealed segment whose batches are all intact.
package enum FooterFacts: Hashable, Sendable, CaseIterable {
  case valid
  /// The footer or the file size is wrong.
  case corrupt
  /// An I/O error prevented reading the footer.
  case unreadable
}

/// The reason that an existing file cannot be opened.
package enum UnopenableFile: Hashable, Sendable, CaseIterable {
  /// Permission was denied.
  case denied
  /// The path is a symbolic link. Links are not followed, because the target may belong to another
  /// directory.
  case symbolicLink
  /// The path is a directory, pipe, socket or device.
  case notAFile
  /// Another file system error occurred.
  case failed
}

/// The facts that determine the verdict for the two manifest copies.
package struct ManifestFacts: Hashable, Sendable {
  package enum Copy: Hashable, Sendable, CaseIterable {
    case missing, unusable, unsupportedFormat
    /// An I/O error prevented reading the header or the first edit.
    case unreadable
    /// The entire copy is valid.
    case clean
    /// Invalid bytes follow the last valid edit.
    case corruptTail
    /// Unreadable bytes follow the last valid edit.
    case unreadableTail
  }
  package enum Order: Hashable, Sendable, CaseIterable {
    /// Both copies end with the same edit, or fewer than two are usable.
    case same
    case firstIsLonger, secondIsLonger
    /// The copies differ in an edit that both contain.
    case conflict
  }

  package var first: Copy
  package var second: Copy
  package var order: Order
  /// Whether a frame references an edit that is newer than both copies.
  package var referencesMissingEdit: Bool
  /// Whether the directory shows any sign of a previously initialized log.
  package var isInitialized: Bool

  package init(
    first: Copy, second: Copy, order: Order, referencesMissingEdit: Bool, isInitialized: Bool
  ) {
    self.first = first
    self.second = second
    self.order = order
    self.referencesMissingEdit = referencesMissingEdit
    self.isInitialized = isInitialized
  }
}

/// The facts that determine the verdict for the two vote files.
package struct VoteFacts: Hashable, Sendable {
  package enum Copy: Hashable, Sendable, CaseIterable {
    case missing, unusable, unsupportedFormat, usable
    /// An I/O error prevented reading the file.
    case unreadable
  }
  package enum Order: Hashable, Sendable, CaseIterable {
    case same, different
    /// The copies have the same generation but different contents.
    case conflict
  }

  package var first: Copy
  package var second: Copy
  package var order: Order

  package init(first: Copy, second: Copy, order: Order) {
    self.first = first
    self.second = second
    self.order = order
  }
}

/// The classification of a log file that the manifest does not list.
package enum UnlistedFileKind: Hashable, Sendable, CaseIterable {
  /// A file with a segment name and an invalid header, followed by nonzero bytes.
  case invalidHeader
  case unsupportedFormat
  case otherGroup
  /// A segment of this log that has no frames.
  case empty
  /// A nonempty segment that the local writer created after the last listed segment, and that
  /// starts exactly where the log ends.
  case continuesLog
  /// A copy that was never appended to and whose entries are all in listed segments.
  case redundantCopy
  /// Any other segment with frames.
  case orphan
  /// A preallocated, temporary or dropped file, or a segment whose header was never completed.
  case leftover
  /// A file that cannot be classified because of an I/O error.
  case unreadable
}

extension Verdict {
  /// Looks up the verdict for `evidence` in the recovery decision table.
  ///
  /// Every combination of facts has exactly one verdict. The switches are exhaustive, and a test
  /// enumerates all combinations.
  package static func decide(_ evidence: Evidence) -> Verdict {
    switch evidence {
    case .segmentBreak(let facts): decide(facts)
    case .header(let facts): decide(facts)
    case .footer(.valid): .clean
    case .footer(.corrupt), .footer(.unreadable): .badFooter
    case .unsealed: .unsealed
    case .snapshot(let isMissing): isMissing ? .snapshotLost : .corruptSnapshot
    case .watermark(let isUnsupportedFormat): isUnsupportedFormat ? .unsupported : .badWatermark
    case .manifest(let facts): decide(facts)
    case .votes(let facts): decide(facts)
    case .missing(holdsEntries: true): .lostFile
    case .missing(holdsEntries: false): .leftover
    case .unlisted(let file, let isLive): decide(file, isLive: isLive)
    case .unknownKind: .unsupported
    case .unopenable: .inputOutput
    case .unusedSpace: .unusedSpace
    }
  }

  private static func decide(_ facts: BreakFacts) -> Verdict {
    // Never discard a frame that is known to have been durable, even if it now looks torn.
    let isProvenDurable = facts.durableOrdinal == .atOrBelow || facts.later == .proveDurable
    if facts.segment == .ended || isProvenDurable {
      return facts.shape == .outOfOrder ? .corruptOrder : .corruptBatch
    }
    switch (facts.shape, facts.later, facts.shutdown) {
    case (.zeros, _, _): return .clean
    // Report the read error instead of discarding the tail. A write in progress cannot explain an
    // unreadable sector. A power failure during a write can leave one, but so can a failing device,
    // in which case the sector may hold acknowledged entries.
    case (.unreadable, _, .live), (.unreadable, _, .unclean): return .inputOutput
    case (.outOfOrder, _, .unclean): return .corruptOrder
    // The unreadable bytes may prove that this frame was synced.
    case (_, _, .live) where facts.mayHaveUnreadableProof,
      (_, _, .unclean) where facts.mayHaveUnreadableProof:
      return .inputOutput
    // Assume that the writer is still writing this frame.
    case (_, _, .live): return .clean
    case (_, _, .clean): return .dataAfterClose
    // A torn write cannot produce these shapes, even with other writes in flight.
    case (.bodyCorrupt, _, .unclean), (.frameCorrupt, _, .unclean), (.fileTruncated, _, .unclean):
      return .ambiguousTail
    case (.bodyTorn, .none, .unclean): return .tornBody
    case (.frameMissing, .none, .unclean): return .tornFrame
    case (.bodyTorn, _, .unclean), (.frameMissing, _, .unclean): return .tornMultiple
    }
  }

  private static func decide(_ facts: HeaderFacts) -> Verdict {
    switch facts {
    case .valid: .clean
    case .corrupt, .unreadable: .badHeader
    case .otherSegment: .lostFile
    case .otherGroup: .foreign
    case .unsupportedFormat: .unsupported
    }
  }

  private static func decide(_ facts: ManifestFacts) -> Verdict {
    switch (facts.first, facts.second) {
    case (.unsupportedFormat, _), (_, .unsupportedFormat):
      return .unsupported
    case (.missing, .missing):
      return facts.isInitialized ? .manifestLost : .uninitialized
    case (.missing, .unusable), (.unusable, .missing), (.unusable, .unusable):
      return .manifestLost
    case (.unreadable, let other), (let other, .unreadable):
      // An edit reaches both copies before anything depends on it, so one intact copy suffices.
      // Without an intact copy, report an I/O error instead of suggesting a rebuild, because the
      // unreadable copy may contain the missing edits.
      return other == .clean && !facts.referencesMissingEdit ? .badManifestCopy : .inputOutput
    case (.unreadableTail, let other), (let other, .unreadableTail):
      if facts.order == .conflict { return .corruptManifest }
      return other == .clean && !facts.referencesMissingEdit ? .badManifestCopy : .inputOutput
    case _ where facts.referencesMissingEdit:
      return .corruptManifest
    case (.clean, .missing), (.clean, .unusable), (.missing, .clean), (.unusable, .clean):
      return .badManifestCopy
    case (.corruptTail, .missing), (.corruptTail, .unusable), (.missing, .corruptTail),
      (.unusable, .corruptTail):
      return .tornEdit
    case (.clean, .clean), (.clean, .corruptTail), (.corruptTail, .clean),
      (.corruptTail, .corruptTail):
      return decideUsable(facts)
    }
  }

  private static func decideUsable(_ facts: ManifestFacts) -> Verdict {
    switch facts.order {
    case .conflict: return .corruptManifest
    case .firstIsLonger: return facts.first == .clean ? .badManifestCopy : .tornEdit
    case .secondIsLonger: return facts.second == .clean ? .badManifestCopy : .tornEdit
    case .same:
      return facts.first == .clean && facts.second == .clean ? .clean : .tornEdit
    }
  }

  private static func decide(_ facts: VoteFacts) -> Verdict {
    switch (facts.first, facts.second) {
    case (.unsupportedFormat, _), (_, .unsupportedFormat): return .unsupported
    case (.usable, .usable):
      switch facts.order {
      case .same: return .clean
      case .different: return .badVoteCopy
      case .conflict: return .voteLost
      }
    // A vote reaches both copies before it is acknowledged, so one copy suffices.
    case (.usable, _), (_, .usable): return .badVoteCopy
    case (.unreadable, _), (_, .unreadable): return .inputOutput
    case (.missing, .missing), (.missing, .unusable), (.unusable, .missing), (.unusable, .unusable):
      return .voteLost
    }
  }

  private static func decide(_ file: UnlistedFileKind, isLive: Bool) -> Verdict {
    switch (file, isLive) {
    case (.unsupportedFormat, _): .unsupported
    case (.otherGroup, _): .foreign
    case (.invalidHeader, _): .orphan
    case (.unreadable, _): .inputOutput
    // The writer may have created the file after the scan read the manifest.
    case (.empty, true), (.redundantCopy, true), (.leftover, true), (.orphan, true),
      (.continuesLog, true):
      .clean
    case (.empty, false), (.redundantCopy, false), (.leftover, false): .leftover
    case (.orphan, false): .orphan
    case (.continuesLog, false): .unlistedContinuation
    }
  }
}
