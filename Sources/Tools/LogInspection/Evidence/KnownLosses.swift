import LogFormat
import LogIO
import LogRecovery

extension Inspection {
  /// Returns the lost entries that a sequential read may not reveal, as sorted and disjoint ranges.
  ///
  /// These are the entries that `repair --keep before` would discard, so they may include readable
  /// ones that follow a gap. If there is no usable manifest, the entries of segments with an
  /// unreadable header also count as lost.
  func knownLosses() -> [Loss] {
    // Report no losses for a single segment file, which cannot be repaired on its own, or for a log
    // whose findings recovery can resolve.
    guard !isDetached, !diagnosis.blockingFindings.isEmpty else { return [] }
    // Salvage must work even if no repair can be planned.
    var losses = (try? RepairPlan.losses(of: diagnosis, in: directory)) ?? []
    if manifest == nil || diagnosis.isManifestUnreadable {
      losses += Self.unreadableSegmentLosses(evidence)
    }
    return losses.sorted { $0.first < $1.first }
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
