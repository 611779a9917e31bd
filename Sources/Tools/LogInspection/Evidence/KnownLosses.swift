import LogFormat
import LogIO
import LogRecovery

/// Lost entries that a sequential read of the log may not reveal.
///
/// The losses are found by planning `repair --keep before`, without applying it, and collecting the
/// entries that the plan would discard. If there is no usable manifest, the entries of segments
/// with an unreadable header also count as lost.
struct KnownLosses {
  /// The lost index ranges, sorted and disjoint. They may include readable entries, because the
  /// repair would also discard the entries that follow a gap.
  private(set) var losses: [Loss] = []
  /// Warnings for the operator, for example that the log's original index range is unknown. Empty
  /// if the manifest is usable.
  private(set) var notes: [String] = []

  init(_ inspection: Inspection) {
    // Report no losses for a single segment file, which cannot be repaired on its own, or for a log
    // whose findings recovery can resolve.
    guard !inspection.isDetached, !inspection.diagnosis.blockingFindings.isEmpty else { return }
    let hasManifest = inspection.manifest != nil && !inspection.diagnosis.isManifestUnreadable
    var generator = SystemRandomNumberGenerator()
    do {
      let plan = try RepairPlan.make(
        for: inspection.diagnosis, in: inspection.directory, accepting: [], keep: .before,
        using: &generator)
      losses = plan.losses
      if !hasManifest { notes = plan.notes }
    } catch {
      // Salvage must work even if no repair can be planned.
      if !hasManifest { notes = ["the log's first and last index are unknown without a manifest"] }
    }
    if !hasManifest { losses += Self.unreadableSegmentLosses(inspection.evidence) }
    losses = losses.sorted { $0.first < $1.first }
      .reduce([]) { known, loss in known + Loss.remainder(of: [loss], subtracting: known) }
  }

  /// Infers the index ranges of unreadable segments from their file names.
  private static func unreadableSegmentLosses(_ evidence: DirectoryEvidence) -> [Loss] {
    let known =
      evidence.segments.compactMap { SegmentName($0.record.fileName) }
      + evidence.unlistedFiles.filter { $0.scan != nil }.compactMap { SegmentName($0.file.name) }
    return evidence.unlistedFiles.compactMap { file in
      guard file.scan == nil, let name = SegmentName(file.file.name) else { return nil }
      switch file.content {
      case .invalidHeader, .unreadable, .leftover: break
      default: return nil
      }
      let next = known.filter { $0.sequence > name.sequence }.map(\.firstIndex).min()
      // A leftover may be a segment whose creation was interrupted. Count it as a loss only if a
      // later segment shows that it was in use.
      if next == nil, file.content == .leftover { return nil }
      let first = max(name.firstIndex, 1)
      guard let next else { return Loss(first: first) }
      return first < next ? Loss(first...next - 1) : nil
    }
  }
}

extension Loss {
  /// Returns the parts of this range that are not in `other`.
  func subtracting(_ other: Loss) -> [Loss] {
    guard other.first <= last ?? .max, first <= other.last ?? .max else { return [self] }
    var rest: [Loss] = []
    if first < other.first { rest.append(Loss(first...other.first - 1)) }
    // Keep the part after `other`. There is no such part if `other` is open-ended.
    if let end = other.last, end < last ?? .max { rest.append(Loss(first: end + 1, last: last)) }
    return rest
  }

  /// Returns the parts of `losses` that are not in any of `others`.
  static func remainder(of losses: [Loss], subtracting others: [Loss]) -> [Loss] {
    losses.flatMap { loss in
      others.reduce([loss]) { rest, other in rest.flatMap { $0.subtracting(other) } }
    }
  }
}

extension Inspection {
  /// Returns the entries of `effective` that may have been replaced. A reconstruction uses less
  /// evidence than a repair, so the entries that a repair would give up count as well.
  func possiblyStale() throws -> [ClosedRange<LogIndex>] {
    let losses = effective.isReconstructed ? KnownLosses(self).losses : []
    return try diagnosis.possiblyStale(in: directory)
      + losses.map { $0.first...max($0.first, $0.last ?? .max) }
  }
}
