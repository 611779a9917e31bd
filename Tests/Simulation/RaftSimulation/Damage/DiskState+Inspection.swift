import LogBuffers
import LogFormat
import LogRecovery
import RaftNode
import SimulatedIO

// Reads a data directory for an oracle, without triggering or counting injected I/O errors.
extension DiskState {
  func evidence(depth: ScanDepth = .recovery) -> DirectoryEvidence? {
    try? DirectoryEvidence.collect(SimulatedDisk(self), depth: depth)
  }

  /// The valid vote files.
  var votes: [VoteFile] {
    VoteFile.names.compactMap { entries[$0] }.compactMap { inode in
      let bytes = Bytes(inodes[inode].content)
      return try? VoteFile(decoding: bytes.span)
    }
  }

  /// Returns the ordinal through which the watermark file proves `segment` to be synced. The result
  /// is 0 if the watermark refers to another segment, and `nil` if there is no valid watermark.
  func watermarkOrdinal(of segment: SegmentRecord) -> UInt32? {
    let record = try? WatermarkEvidence.read(in: SimulatedDisk(self)).record
    return record.map { $0.segment == segment.uid ? $0.ordinal : 0 }
  }

  /// Whether the end of the log meets the conditions for a loss record with an upper bound.
  ///
  /// The active segment must have its full size and contain at least one frame. Its frames must
  /// have consecutive ordinals and valid headers, and be followed only by zeros. The watermark file
  /// must be valid, and neither that file nor the manifest may record a later frame as synced.
  var hasBoundedTail: Bool {
    guard let record = evidence()?.manifest?.state.segments.last,
      let inode = entries[record.fileName], let watermark = watermarkOrdinal(of: record)
    else { return false }
    let contents = inodes[inode].content
    let frames = StoredFrame.all(in: contents, salt: record.salt)
    guard let last = frames.last else { return false }
    return contents.count >= record.capacity
      && max(watermark, record.durableThrough) <= last.header.ordinal
      && frames.enumerated().allSatisfy { $1.header.ordinal == $0 + 1 && !$1.lacksBatchHeader }
      && contents[last.extent.upperBound...].allSatisfy { $0 == 0 }
  }

  /// Verifies every file, and describes the first one that is corrupt or missing.
  ///
  /// `snapshotIndex` identifies the snapshot that the node relies on. A write in progress to the
  /// manifests or vote files also counts as corruption, because their copies differ.
  func firstCorruption(group: UID, snapshotIndex: LogIndex?) -> String? {
    guard let evidence = evidence(depth: .full) else { return "the directory cannot be read" }
    let harmless: [Verdict] = [.leftover, .unsealed, .orphan]
    if let finding = Diagnosis(evidence).findings.first(where: { !harmless.contains($0.verdict) }) {
      return finding.description
    }
    let snapshots = entries.keys.compactMap(SnapshotName.init).sorted()
    for name in snapshots {
      do {
        let file = try SnapshotFile(name.description, group: group, in: SimulatedDisk(self))
        guard file.info.name == name else { return "\(name) contains \(file.info.name)" }
        try file.verify()
      } catch {
        return "\(name): \(error)"
      }
    }
    guard let snapshotIndex, !snapshots.contains(where: { $0.index == snapshotIndex }) else {
      return nil
    }
    return "the snapshot at index \(snapshotIndex) is missing"
  }
}
