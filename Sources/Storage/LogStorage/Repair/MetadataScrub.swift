import LogFormat
package import LogIO
import LogRecovery

/// A file, or a pair of copies, that the engine can rewrite from memory.
package enum MetadataFile: Sendable, CaseIterable {
  case manifests
  case votes
  case watermark

  package var names: [String] {
    switch self {
    case .manifests: ManifestHeader.names
    case .votes: VoteFile.names
    case .watermark: [WatermarkRecord.fileName]
    }
  }

  /// The lane that writes the file.
  package var lane: Lane { self == .watermark ? .background : .writer }
}

/// Verifies that a metadata file is intact and contains everything that the engine has synced to
/// it.
///
/// Run the scrub on the file's lane, so that it never reads a partial write. Other jobs may run
/// first, so the file may be newer than it was when the scrub was created.
package struct MetadataScrub: Sendable {
  package let file: MetadataFile
  fileprivate let incarnation: UID
  fileprivate let manifest: ManifestPosition
  fileprivate let voteGeneration: UInt64
  fileprivate let watermarkGeneration: UInt64

  /// Reads the copy `name` from the device and describes its fault. Returns `nil` if it is intact.
  ///
  /// - Throws: `StorageError` if the copy cannot be opened, or after a transient error.
  package func fault(of name: String, in directory: any StorageDirectory) throws(StorageError)
    -> String?
  {
    try directory.open(name, .read).dropPageCache()
    switch file {
    case .manifests: return fault(try ManifestCopy.read(name, in: directory))
    case .votes: return fault(try VoteCopy.read(name, in: directory))
    case .watermark:
      let evidence = try WatermarkEvidence.read(in: directory)
      if let failure = evidence.failure { return "\(failure)" }
      guard evidence.fault == nil, let record = evidence.record else {
        return evidence.fault?.message
      }
      return fault(record.incarnation, "generation", record.generation, watermarkGeneration)
    }
  }

  private func fault(_ copy: ManifestCopy) -> String? {
    switch copy {
    case .missing: return "file is missing"
    case .unreadable(let failure): return "\(failure)"
    case .unusable(let error), .unsupported(let error): return error.message
    case .usable(let scan):
      if case .corrupt(let error) = scan.tail { return "\(error.message) at byte \(error.offset)" }
      if scan.lastEditNumber == manifest.number, scan.fileBytes != manifest.fileBytes {
        return "file has \(scan.fileBytes) bytes, expected \(manifest.fileBytes)"
      }
      return fault(scan.state.incarnation, "edit", scan.lastEditNumber, manifest.number)
    }
  }

  private func fault(_ copy: VoteCopy) -> String? {
    switch copy {
    case .missing: "file is missing"
    case .unreadable(let failure): "\(failure)"
    case .unusable(let error), .unsupported(let error): error.message
    case .usable(let vote): fault(vote.incarnation, "generation", vote.generation, voteGeneration)
    }
  }

  /// Checks the origin and the age of a copy that has valid checksums.
  private func fault(_ owner: UID, _ counter: String, _ found: UInt64, _ synced: UInt64) -> String?
  {
    if owner != incarnation { return "file belongs to another data directory" }
    return found < synced ? "file is stale (\(counter) \(found), expected \(synced))" : nil
  }
}

extension LogEngine {
  package func makeScrub(of file: MetadataFile) -> MetadataScrub {
    MetadataScrub(
      file: file, incarnation: manifest.incarnation, manifest: manifestWriter.position,
      voteGeneration: hardStateStore.durableGeneration,
      watermarkGeneration: watermarkWriter.durableGeneration)
  }

  /// Schedules replacing all copies of `file` by rename. Scrub it afterward to learn the result.
  package mutating func rewrite(_ file: MetadataFile) {
    switch file {
    case .manifests: manifestWriter.requestRewrite()
    case .votes: hardStateStore.requestRewrite()
    case .watermark: watermarkWriter.requestRewrite()
    }
  }

  /// Returns whether a rewrite of `file` may be pending or in flight.
  package func isRewriting(_ file: MetadataFile) -> Bool {
    switch file {
    case .manifests: manifestWriter.needsRewrite
    case .votes: hardStateStore.needsRewrite
    case .watermark:
      if case .busy(_, .watermark) = background { true } else { watermarkWriter.needsRewrite }
    }
  }
}
