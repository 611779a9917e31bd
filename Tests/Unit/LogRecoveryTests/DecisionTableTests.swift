import LogRecovery
import Testing

// MARK: Evidence combinations

/// Every possible input to the recovery decision table.
enum EvidenceCombinations {
  private static let flagged: [Evidence] = [false, true].flatMap {
    [.watermark(isUnsupportedFormat: $0), .snapshot(isMissing: $0)]
  }

  static let breaks: [BreakFacts] = BreakShape.allCases.flatMap { shape in
    LaterFrames.allCases.flatMap { later in
      BreakFacts.OrdinalPosition.allCases.flatMap { durableOrdinal in
        BreakFacts.SegmentState.allCases.flatMap { segment in
          BreakFacts.Shutdown.allCases.flatMap { shutdown in
            [false, true].map { mayHaveUnreadableProof in
              BreakFacts(
                shape: shape, later: later, durableOrdinal: durableOrdinal, segment: segment,
                shutdown: shutdown,
                mayHaveUnreadableProof: mayHaveUnreadableProof)
            }
          }
        }
      }
    }
  }

  static let manifests: [ManifestFacts] = ManifestFacts.Copy.allCases.flatMap { first in
    ManifestFacts.Copy.allCases.flatMap { second in
      ManifestFacts.Order.allCases.flatMap { order in
        [false, true].flatMap { referencesMissingEdit in
          [false, true].map { isInitialized in
            ManifestFacts(
              first: first, second: second, order: order,
              referencesMissingEdit: referencesMissingEdit,
              isInitialized: isInitialized)
          }
        }
      }
    }
  }

  static let votes: [VoteFacts] = VoteFacts.Copy.allCases.flatMap { first in
    VoteFacts.Copy.allCases.flatMap { second in
      VoteFacts.Order.allCases.map { VoteFacts(first: first, second: second, order: $0) }
    }
  }

  static let all: [Evidence] =
    breaks.map { .segmentBreak($0) } + HeaderFacts.allCases.map { .header($0) }
    + FooterFacts.allCases.map { .footer($0) } + [.unsealed] + manifests.map { .manifest($0) }
    + votes.map { .votes($0) } + [.missing(holdsEntries: true), .missing(holdsEntries: false)]
    + UnlistedFileKind.allCases.flatMap { file in
      [true, false].map { .unlisted(file, isLive: $0) }
    } + [.unknownKind, .unusedSpace] + UnopenableFile.allCases.map { .unopenable($0) } + flagged
}

extension BreakFacts {
  /// Whether any evidence proves that the broken frame was synced.
  fileprivate var isProvenDurable: Bool {
    durableOrdinal == .atOrBelow || segment == .ended || later == .proveDurable
  }

  fileprivate var verdict: Verdict { Verdict.decide(.segmentBreak(self)) }
}

extension ManifestFacts {
  fileprivate var copies: [Copy] { [first, second] }
  /// Whether a read error affects either copy.
  fileprivate var hasReadError: Bool {
    copies.contains(.unreadable) || copies.contains(.unreadableTail)
  }
  fileprivate var verdict: Verdict { Verdict.decide(.manifest(self)) }
}

extension VoteFacts {
  fileprivate var copies: [Copy] { [first, second] }
  fileprivate var verdict: Verdict { Verdict.decide(.votes(self)) }
}

// MARK: Individual verdicts

/// Tests each row of the decision table in `Docs/Internals/Recovery.md`.
struct DecisionTableTests {
  /// Returns the verdict for a break. By default, the break is above the durable ordinal of the
  /// active segment, and the shutdown was unclean.
  private func breakVerdict(
    _ shape: BreakShape, _ later: LaterFrames = .none,
    durableOrdinal: BreakFacts.OrdinalPosition = .above,
    segment: BreakFacts.SegmentState = .active, shutdown: BreakFacts.Shutdown = .unclean,
    mayHaveUnreadableProof: Bool = false
  ) -> Verdict {
    BreakFacts(
      shape: shape, later: later, durableOrdinal: durableOrdinal, segment: segment,
      shutdown: shutdown,
      mayHaveUnreadableProof: mayHaveUnreadableProof
    ).verdict
  }

  private func manifestVerdict(
    _ first: ManifestFacts.Copy, _ second: ManifestFacts.Copy,
    _ order: ManifestFacts.Order = .same, referencesMissingEdit: Bool = false,
    isInitialized: Bool = true
  ) -> Verdict {
    ManifestFacts(
      first: first, second: second, order: order, referencesMissingEdit: referencesMissingEdit,
      isInitialized: isInitialized
    ).verdict
  }

  private func voteVerdict(
    _ first: VoteFacts.Copy, _ second: VoteFacts.Copy, _ order: VoteFacts.Order = .same
  ) -> Verdict {
    VoteFacts(first: first, second: second, order: order).verdict
  }

  /// Verdict A.
  @Test func zerosAfterLastBatchAreClean() {
    for shutdown in BreakFacts.Shutdown.allCases {
      #expect(breakVerdict(.zeros, shutdown: shutdown) == .clean)
    }
    #expect(!Verdict.clean.preventsOpen)
    // Zeros in place of a durable batch are corruption.
    #expect(breakVerdict(.zeros, durableOrdinal: .atOrBelow) == .corruptBatch)
  }

  /// Verdict B: the last body is invalid and has more zero sectors than its frame recorded.
  @Test func bodyWithUnexpectedZeroSectorsIsTorn() {
    #expect(breakVerdict(.bodyTorn) == .tornBody)
    #expect(breakVerdict(.bodyCorrupt) != .tornBody)
  }

  /// Verdict C: the frame's sector is zero, and the nonzero bytes after it contain no valid frame.
  @Test func missingLastFrameIsTorn() {
    #expect(breakVerdict(.frameMissing) == .tornFrame)
    #expect(breakVerdict(.frameCorrupt) != .tornFrame)
  }

  /// Verdict D: several writes were in flight, and no later frame proves the torn write durable.
  @Test func tornWriteFollowedByInconclusiveFramesIsTorn() {
    for shape in [BreakShape.bodyTorn, .frameMissing] {
      #expect(breakVerdict(shape, .inconclusive) == .tornMultiple)
    }
  }

  /// Verdict E: a torn write cannot explain the damage, but nothing proves that the batch was
  /// synced.
  @Test func tailDamageThatIsNotTornIsAmbiguous() {
    for shape in [BreakShape.bodyCorrupt, .frameCorrupt, .fileTruncated] {
      #expect(breakVerdict(shape) == .ambiguousTail)
      #expect(breakVerdict(shape, .inconclusive) == .ambiguousTail)
    }
    // A standalone log must recover from a power failure unattended, so it opens and reports the
    // possible loss.
    #expect(!Verdict.ambiguousTail.preventsOpen)
    #expect(Verdict.ambiguousTail.severity == .corrupt)
  }

  /// Verdict F: recovery must never discard a batch that was durable.
  @Test func invalidDurableBatchIsCorrupt() {
    for shape in BreakShape.allCases where shape != .outOfOrder {
      #expect(breakVerdict(shape, durableOrdinal: .atOrBelow) == .corruptBatch)
      #expect(breakVerdict(shape, .proveDurable) == .corruptBatch)
      #expect(breakVerdict(shape, segment: .ended) == .corruptBatch)
    }
    #expect(Verdict.corruptBatch.preventsOpen)
  }

  /// Verdict G: for example, the indexes have a gap or decrease without a truncation.
  @Test func outOfOrderFrameIsCorrupt() {
    for later in LaterFrames.allCases { #expect(breakVerdict(.outOfOrder, later) == .corruptOrder) }
    #expect(breakVerdict(.outOfOrder, durableOrdinal: .atOrBelow) == .corruptOrder)
    #expect(Verdict.corruptOrder.preventsOpen)
  }

  /// Verdict H: data past the position of a clean close was never acknowledged.
  @Test func dataAfterCleanCloseIsRecoverable() {
    for shape in BreakShape.allCases where shape != .zeros {
      #expect(breakVerdict(shape, shutdown: .clean) == .dataAfterClose)
      #expect(breakVerdict(shape, durableOrdinal: .atOrBelow, shutdown: .clean).preventsOpen)
    }
  }

  /// Verdict I: the footer can be rebuilt from the intact batches.
  @Test func badFooterIsRecoverable() {
    #expect(Verdict.decide(.footer(.corrupt)) == .badFooter)
    #expect(Verdict.decide(.footer(.unreadable)) == .badFooter)
    #expect(Verdict.decide(.footer(.valid)) == .clean)
  }

  /// Verdict J: the header can be restored from the manifest.
  @Test func badHeaderIsRecoverable() {
    #expect(Verdict.decide(.header(.corrupt)) == .badHeader)
    #expect(Verdict.decide(.header(.unreadable)) == .badHeader)
    #expect(Verdict.decide(.header(.valid)) == .clean)
  }

  /// Verdict K: a damaged or outdated vote file can be restored from the other copy.
  @Test func oneBadVoteCopyIsRecoverable() {
    for bad in [VoteFacts.Copy.missing, .unusable, .unreadable] {
      #expect(
        voteVerdict(.usable, bad) == .badVoteCopy && voteVerdict(bad, .usable) == .badVoteCopy)
    }
    #expect(voteVerdict(.usable, .usable, .different) == .badVoteCopy)
    #expect(voteVerdict(.usable, .usable) == .clean)
  }

  /// Verdict L: a damaged or outdated manifest can be restored from the other copy.
  @Test func oneBadManifestCopyIsRecoverable() {
    for bad in [ManifestFacts.Copy.missing, .unusable, .unreadable, .unreadableTail] {
      #expect(
        manifestVerdict(.clean, bad) == .badManifestCopy
          && manifestVerdict(bad, .clean) == .badManifestCopy)
    }
    #expect(manifestVerdict(.clean, .clean, .firstIsLonger) == .badManifestCopy)
    #expect(manifestVerdict(.clean, .corruptTail, .firstIsLonger) == .badManifestCopy)
    #expect(manifestVerdict(.corruptTail, .clean, .secondIsLonger) == .badManifestCopy)
    #expect(manifestVerdict(.clean, .clean) == .clean)
  }

  /// Verdict M: the writer crashed between ending a segment and sealing it.
  @Test func endedSegmentWithoutSealIsUnsealed() {
    #expect(Verdict.decide(.unsealed) == .unsealed)
  }

  /// Verdict N: no frame depends on the invalid manifest edit, so recovery can discard it.
  @Test func unreferencedInvalidEditIsTorn() {
    #expect(manifestVerdict(.corruptTail, .corruptTail) == .tornEdit)
    #expect(manifestVerdict(.corruptTail, .missing) == .tornEdit)
    #expect(manifestVerdict(.unusable, .corruptTail) == .tornEdit)
    #expect(manifestVerdict(.corruptTail, .clean, .firstIsLonger) == .tornEdit)
    #expect(!Verdict.tornEdit.preventsOpen)
  }

  /// Verdict O: a frame references an edit that neither copy has, or the copies conflict.
  @Test func missingOrConflictingEditMakesManifestCorrupt() {
    #expect(
      manifestVerdict(.corruptTail, .corruptTail, referencesMissingEdit: true) == .corruptManifest)
    #expect(manifestVerdict(.clean, .clean, referencesMissingEdit: true) == .corruptManifest)
    #expect(manifestVerdict(.clean, .clean, .conflict) == .corruptManifest)
    #expect(Verdict.corruptManifest.preventsOpen)
  }

  /// Verdict P.
  @Test func manifestIsLostWithoutUsableCopy() {
    #expect(manifestVerdict(.missing, .missing) == .manifestLost)
    #expect(manifestVerdict(.unusable, .missing) == .manifestLost)
    #expect(manifestVerdict(.unusable, .unusable, isInitialized: false) == .manifestLost)
    #expect(Verdict.manifestLost.preventsOpen && Verdict.manifestLost.severity == .lost)
  }

  /// Verdict Q: a standalone log still opens, one term above the highest known term.
  @Test func voteIsLostIfCopiesAreUnusableOrConflict() {
    for first in [VoteFacts.Copy.missing, .unusable] {
      for second in [VoteFacts.Copy.missing, .unusable] {
        #expect(voteVerdict(first, second) == .voteLost)
      }
    }
    #expect(voteVerdict(.usable, .usable, .conflict) == .voteLost)
    #expect(!Verdict.voteLost.preventsOpen)
    // An acknowledged term and vote may be lost, so the severity is above `recoverable`.
    #expect(Verdict.voteLost.severity == .corrupt)
  }

  /// Verdict R.
  @Test func missingOrOverwrittenSegmentIsLost() {
    #expect(Verdict.decide(.missing(holdsEntries: true)) == .lostFile)
    #expect(Verdict.decide(.header(.otherSegment)) == .lostFile)
    #expect(Verdict.lostFile.preventsOpen && Verdict.lostFile.severity == .lost)
  }

  /// Verdict S: the manifest may have lost the edit that added the segment.
  @Test func unlistedSegmentThatContinuesLogPreventsOpen() {
    #expect(Verdict.decide(.unlisted(.continuesLog, isLive: false)) == .unlistedContinuation)
    #expect(Verdict.unlistedContinuation.severity == .corrupt)
    #expect(Verdict.unlistedContinuation.preventsOpen)
    // A redundant copy has no entries of its own, so it does not prevent opening.
    #expect(Verdict.decide(.unlisted(.redundantCopy, isLive: false)) == .leftover)
  }

  /// Verdict T: recovery quarantines these files and never replays them.
  @Test func otherUnlistedSegmentsAreOrphans() {
    #expect(Verdict.decide(.unlisted(.orphan, isLive: false)) == .orphan)
    #expect(Verdict.decide(.unlisted(.invalidHeader, isLive: false)) == .orphan)
  }

  /// While a writer has the log open, unlisted files are normal, because the writer creates and
  /// deletes files. Only files that the writer could not have created are reported.
  @Test func unlistedFilesOfLiveWriterAreClean() {
    for file in [UnlistedFileKind.empty, .continuesLog, .redundantCopy, .orphan, .leftover] {
      #expect(Verdict.decide(.unlisted(file, isLive: true)) == .clean)
    }
    #expect(Verdict.decide(.unlisted(.invalidHeader, isLive: true)) == .orphan)
    #expect(Verdict.decide(.unlisted(.otherGroup, isLive: true)) == .foreign)
    #expect(Verdict.decide(.unlisted(.unsupportedFormat, isLive: true)) == .unsupported)
  }

  /// Verdict U: an interrupted operation, such as a copy-forward, left a file that the log does not
  /// need.
  @Test func filesFromInterruptedOperationsAreLeftovers() {
    for file in [UnlistedFileKind.empty, .redundantCopy, .leftover] {
      #expect(Verdict.decide(.unlisted(file, isLive: false)) == .leftover)
    }
    #expect(Verdict.decide(.missing(holdsEntries: false)) == .leftover)
  }

  /// Verdict V.
  @Test func directoryWithoutLogIsUninitialized() {
    #expect(manifestVerdict(.missing, .missing, isInitialized: false) == .uninitialized)
    #expect(!Verdict.uninitialized.preventsOpen && Verdict.uninitialized.severity == .clean)
  }

  /// Verdict W: a file has a newer major version or uses an unknown incompatible feature.
  @Test func otherFormatIsUnsupported() {
    #expect(Verdict.decide(.header(.unsupportedFormat)) == .unsupported)
    #expect(Verdict.decide(.unlisted(.unsupportedFormat, isLive: false)) == .unsupported)
    #expect(Verdict.decide(.unknownKind) == .unsupported)
    #expect(manifestVerdict(.unsupportedFormat, .clean) == .unsupported)
    #expect(voteVerdict(.usable, .unsupportedFormat) == .unsupported)
    #expect(Verdict.unsupported.preventsOpen && Verdict.unsupported.severity == .refused)
  }

  /// Verdict X.
  @Test func segmentWithOtherGroupIDIsForeign() {
    #expect(Verdict.decide(.header(.otherGroup)) == .foreign)
    #expect(Verdict.decide(.unlisted(.otherGroup, isLive: false)) == .foreign)
    #expect(Verdict.foreign.preventsOpen && Verdict.foreign.severity == .refused)
  }

  /// Verdict Y: unreadable data may still be intact. A read error must not lead to a rebuilt
  /// manifest, a reset vote, a discarded tail or a quarantined file.
  @Test func unreadableDataIsAnIOError() {
    for other in [ManifestFacts.Copy.missing, .unusable, .corruptTail, .unreadable] {
      #expect(manifestVerdict(.unreadable, other) == .inputOutput)
      #expect(manifestVerdict(.unreadableTail, other) == .inputOutput)
    }
    #expect(manifestVerdict(.unreadableTail, .unreadableTail) == .inputOutput)
    // The referenced edit may be in the unreadable copy.
    #expect(manifestVerdict(.clean, .unreadable, referencesMissingEdit: true) == .inputOutput)
    #expect(manifestVerdict(.clean, .unreadableTail, referencesMissingEdit: true) == .inputOutput)
    for other in [VoteFacts.Copy.missing, .unusable, .unreadable] {
      #expect(voteVerdict(.unreadable, other) == .inputOutput)
    }
    for later in [LaterFrames.none, .inconclusive] {
      #expect(breakVerdict(.unreadable, later) == .inputOutput)
      #expect(breakVerdict(.unreadable, later, shutdown: .live) == .inputOutput)
    }
    for file in UnopenableFile.allCases {
      #expect(Verdict.decide(.unopenable(file)) == .inputOutput)
    }
    for isLive in [true, false] {
      #expect(Verdict.decide(.unlisted(.unreadable, isLive: isLive)) == .inputOutput)
    }
    #expect(Verdict.inputOutput.preventsOpen && Verdict.inputOutput.severity == .inputOutput)
  }

  /// Verdict Z: the read error affects only padding or free space.
  @Test func unreadableUnusedSpaceDoesNotPreventOpen() {
    #expect(Verdict.decide(.unusedSpace) == .unusedSpace)
    #expect(!Verdict.unusedSpace.preventsOpen)
  }
}

// MARK: Properties of the table

/// Checks properties that must hold for every combination of evidence, independently of how the
/// decision table is implemented.
struct DecisionPropertyTests {
  /// The verdicts for which recovery discards or ignores the data after the break.
  private static let discardingVerdicts: Set<Verdict> = [
    .clean, .tornBody, .tornFrame, .tornMultiple, .ambiguousTail, .dataAfterClose,
  ]

  /// `EvidenceCombinations` must list every combination exactly once, because the other tests rely
  /// on it to be exhaustive.
  @Test func enumerationCoversAllCombinations() {
    #expect(EvidenceCombinations.breaks.count == 8 * 3 * 2 * 2 * 3 * 2)
    #expect(EvidenceCombinations.manifests.count == 7 * 7 * 4 * 2 * 2)
    #expect(EvidenceCombinations.votes.count == 5 * 5 * 3)
    #expect(EvidenceCombinations.all.count == 576 + 784 + 75 + 6 + 3 + 1 + 2 + 18 + 1 + 4 + 5)
    #expect(Set(EvidenceCombinations.all).count == EvidenceCombinations.all.count)
  }

  @Test func everyVerdictIsReachable() {
    let reached = Set(EvidenceCombinations.all.map(Verdict.decide))
    #expect(Set(Verdict.allCases).subtracting(reached) == [])
    #expect(Verdict.allCases.map(\.rawValue).joined() == "ABCDEFGHIJKLMNOPQRSTUVWXYZAAABAC")
  }

  @Test func everyVerdictHasTitleAndAction() {
    for verdict in Verdict.allCases {
      #expect(!verdict.title.isEmpty && !verdict.action.isEmpty)
    }
  }

  @Test func severityIsConsistentWithPreventsOpen() {
    // `preventsOpen` describes a standalone log, which has no snapshots.
    for verdict in Set(Verdict.allCases).subtracting([.corruptSnapshot, .snapshotLost]) {
      if verdict.preventsOpen { #expect(verdict.severity >= .corrupt, "\(verdict)") }
      if verdict.severity >= .lost { #expect(verdict.preventsOpen, "\(verdict)") }
      // Only two `corrupt` verdicts let the log open. For `ambiguousTail`, recovery quarantines the
      // data and reports the range. For `voteLost`, it advances past the highest known term.
      if verdict.severity == .corrupt, verdict != .ambiguousTail, verdict != .voteLost {
        #expect(verdict.preventsOpen, "\(verdict)")
      }
      if verdict.severity < .corrupt { #expect(!verdict.preventsOpen, "\(verdict)") }
    }
  }

  // MARK: Breaks

  /// Corruption of acknowledged data must never be mistaken for a torn tail.
  @Test func durableFramesAreNeverDiscarded() {
    let durable = EvidenceCombinations.breaks.filter(\.isProvenDurable)
    #expect(durable.count == 576 - 8 * 2 * 3 * 2)
    for facts in durable {
      #expect(!Self.discardingVerdicts.contains(facts.verdict), "\(facts)")
      #expect(facts.verdict.preventsOpen, "\(facts)")
    }
  }

  /// A tail that is not proven durable is not corrupt if the log is still open or was closed
  /// cleanly.
  ///
  /// The test excludes read errors in an open log. A write in progress cannot cause them, and the
  /// unreadable bytes may prove that the tail was durable.
  @Test func unsyncedTailIsNotCorruptIfLogIsLiveOrCleanlyClosed() {
    let tails = EvidenceCombinations.breaks.filter {
      !$0.isProvenDurable && $0.shutdown != .unclean
        && !($0.shutdown == .live
          && ($0.shape == .unreadable || $0.mayHaveUnreadableProof && $0.shape != .zeros))
    }
    // Subtract the live cases with an unreadable frame, then the live cases of the six other
    // nonzero shapes in which the proof may be unreadable.
    #expect(tails.count == 8 * 2 * 2 * 2 - 2 * 2 - 6 * 2)
    for facts in tails {
      #expect(facts.verdict.severity < .corrupt, "\(facts)")
      #expect(!facts.verdict.preventsOpen, "\(facts)")
    }
    // A write in progress is not reported at all.
    for facts in tails where facts.shutdown == .live {
      #expect(facts.verdict == .clean, "\(facts)")
    }
  }

  @Test func zerosAboveDurableOrdinalAreClean() {
    let zeros = EvidenceCombinations.breaks.filter { $0.shape == .zeros && !$0.isProvenDurable }
    #expect(zeros.count == 2 * 3 * 2)
    for facts in zeros { #expect(facts.verdict == .clean, "\(facts)") }
  }

  @Test func tornAndAmbiguousVerdictsRequireUncleanShutdown() {
    let torn: Set<Verdict> = [.tornBody, .tornFrame, .tornMultiple, .ambiguousTail]
    for facts in EvidenceCombinations.breaks where torn.contains(facts.verdict) {
      #expect(
        facts.shutdown == .unclean && facts.segment == .active && facts.durableOrdinal == .above)
      #expect(facts.shape != .zeros && facts.shape != .outOfOrder)
    }
  }

  /// An unreadable frame prevents opening unless it lies past the position of a clean close. Data
  /// past that position was never acknowledged.
  @Test func unreadableFrameIsDiscardedOnlyAfterCleanClose() {
    let unreadable = EvidenceCombinations.breaks.filter { $0.shape == .unreadable }
    #expect(unreadable.count == 3 * 2 * 2 * 3 * 2)
    for facts in unreadable where facts.isProvenDurable || facts.shutdown != .clean {
      #expect(facts.verdict.preventsOpen, "\(facts)")
    }
  }

  /// Recovery must not discard a damaged tail if a later frame is unreadable, because that frame
  /// may prove that the tail was durable.
  @Test func tailIsNotDiscardedIfProofMayBeUnreadable() {
    let discarded = EvidenceCombinations.breaks.filter {
      !$0.mayHaveUnreadableProof && $0.shutdown == .unclean && $0.shape != .zeros
        && Self.discardingVerdicts.contains($0.verdict)
    }
    #expect(
      Set(discarded.map(\.verdict)) == [.tornBody, .tornFrame, .tornMultiple, .ambiguousTail])
    for facts in discarded {
      var unreadable = facts
      unreadable.mayHaveUnreadableProof = true
      #expect(unreadable.verdict == .inputOutput, "\(facts)")
    }
    // The read error does not change a verdict that is already certain.
    for facts in EvidenceCombinations.breaks where facts.mayHaveUnreadableProof {
      var readable = facts
      readable.mayHaveUnreadableProof = false
      let isUnaffected =
        readable.verdict.preventsOpen || facts.shutdown == .clean || facts.shape == .zeros
      if isUnaffected { #expect(facts.verdict == readable.verdict, "\(facts)") }
    }
  }

  /// Proving a broken frame durable never makes the verdict less severe.
  ///
  /// Breaks with read errors are excluded, because their findings have I/O error severity
  /// regardless of the verdict.
  @Test func proofOfDurabilityNeverLowersSeverity() {
    for facts in EvidenceCombinations.breaks
    where facts.shape != .unreadable && !facts.mayHaveUnreadableProof {
      var proven = facts
      proven.durableOrdinal = .atOrBelow
      #expect(proven.verdict.severity >= facts.verdict.severity, "\(facts)")
      var provenByLaterFrame = facts
      provenByLaterFrame.later = .proveDurable
      #expect(provenByLaterFrame.verdict.severity >= facts.verdict.severity, "\(facts)")
      var ended = facts
      ended.segment = .ended
      #expect(ended.verdict.severity >= facts.verdict.severity, "\(facts)")
    }
  }

  /// A torn write can only leave zero sectors. Any other damage must be reported as a possible
  /// loss.
  @Test func tailIsCorruptUnlessTornWriteExplainsIt() {
    for facts in EvidenceCombinations.breaks
    where facts.shutdown == .unclean && facts.later == .none && !facts.isProvenDurable
      && !facts.mayHaveUnreadableProof
    {
      let isExplained = [.zeros, .bodyTorn, .frameMissing].contains(facts.shape)
      #expect((facts.verdict.severity < .corrupt) == isExplained, "\(facts)")
    }
  }

  // MARK: Manifest and vote copies

  @Test func otherFormatInAnyCopyIsUnsupported() {
    let manifests = EvidenceCombinations.manifests.filter { $0.copies.contains(.unsupportedFormat) }
    #expect(manifests.count == 13 * 16)
    for facts in manifests { #expect(facts.verdict == .unsupported, "\(facts)") }
    let votes = EvidenceCombinations.votes.filter { $0.copies.contains(.unsupportedFormat) }
    #expect(votes.count == 9 * 3)
    for facts in votes { #expect(facts.verdict == .unsupported, "\(facts)") }
    for evidence in [
      Evidence.header(.unsupportedFormat), .unlisted(.unsupportedFormat, isLive: false),
      .unknownKind,
    ] {
      #expect(Verdict.decide(evidence) == .unsupported)
    }
  }

  @Test func onlyOtherFormatsAreUnsupported() {
    let unsupported = EvidenceCombinations.all.count { Verdict.decide($0) == .unsupported }
    #expect(unsupported == 13 * 16 + 9 * 3 + 5)
  }

  @Test func referenceToMissingEditMakesUsableManifestCorrupt() {
    let withMissingEdit = EvidenceCombinations.manifests.filter { facts in
      facts.referencesMissingEdit && !facts.copies.contains(.unsupportedFormat)
        && !facts.hasReadError
        && (facts.copies.contains(.clean) || facts.copies.contains(.corruptTail))
    }
    #expect(withMissingEdit.count == (16 - 4) * 4 * 2)
    for facts in withMissingEdit { #expect(facts.verdict == .corruptManifest, "\(facts)") }
  }

  /// A read error alone must not lead an operator to rebuild the manifest.
  @Test func unreadableCopyIsNotReportedAsLostOrCorrupt() {
    let unreadable = EvidenceCombinations.manifests.filter(\.hasReadError)
    #expect(unreadable.count == (49 - 25) * 16)
    for facts in unreadable where facts.order != .conflict {
      #expect(
        [.badManifestCopy, .inputOutput, .unsupported].contains(facts.verdict), "\(facts)")
    }
    for facts in unreadable where facts.verdict == .badManifestCopy {
      #expect(facts.copies.contains(.clean) && !facts.referencesMissingEdit, "\(facts)")
    }
    for facts in EvidenceCombinations.votes where facts.copies.contains(.unreadable) {
      #expect([.badVoteCopy, .inputOutput, .unsupported].contains(facts.verdict), "\(facts)")
    }
  }

  /// A directory is uninitialized only if it has no manifest and no other sign of a log. Otherwise
  /// recovery could create a new log over existing data.
  @Test func existingLogIsNeverUninitialized() {
    for facts in EvidenceCombinations.manifests where facts.verdict == .uninitialized {
      #expect(facts.copies == [.missing, .missing] && !facts.isInitialized)
    }
  }

  @Test func recoverableVerdictsRequireUsableCopy() {
    for facts in EvidenceCombinations.manifests
    where !facts.copies.contains(.clean) && !facts.copies.contains(.corruptTail)
      && !facts.copies.contains(.unreadableTail)
    {
      #expect(
        [.manifestLost, .uninitialized, .unsupported, .inputOutput].contains(facts.verdict),
        "\(facts)")
    }
    for facts in EvidenceCombinations.votes where !facts.copies.contains(.usable) {
      #expect([.voteLost, .unsupported, .inputOutput].contains(facts.verdict), "\(facts)")
    }
  }

  @Test func swappingCopiesDoesNotChangeVerdict() {
    for facts in EvidenceCombinations.manifests {
      var mirrored = facts
      (mirrored.first, mirrored.second) = (facts.second, facts.first)
      switch facts.order {
      case .firstIsLonger: mirrored.order = .secondIsLonger
      case .secondIsLonger: mirrored.order = .firstIsLonger
      case .same, .conflict: break
      }
      #expect(mirrored.verdict == facts.verdict, "\(facts)")
    }
    for facts in EvidenceCombinations.votes {
      let mirrored = VoteFacts(first: facts.second, second: facts.first, order: facts.order)
      #expect(mirrored.verdict == facts.verdict, "\(facts)")
    }
  }

  @Test func cleanVerdictRequiresIdenticalValidCopies() {
    for facts in EvidenceCombinations.manifests where facts.verdict == .clean {
      #expect(
        facts.copies == [.clean, .clean] && facts.order == .same && !facts.referencesMissingEdit)
    }
    for facts in EvidenceCombinations.votes where facts.verdict == .clean {
      #expect(facts.copies == [.usable, .usable] && facts.order == .same)
    }
  }
}
