import LogFormat
import LogIO
import LogRecovery
import RaftLogToolSupport
import SystemPackage

/// A file in the log directory that is not one of the log's segments.
struct AuxiliaryFile {
  enum Kind: String, CaseIterable {
    case manifest, vote, watermark, lock, reserve, preallocated
    /// A file left by an interrupted operation. Recovery deletes it.
    case leftover
    /// A state machine snapshot.
    case snapshot
    /// A file that is named like a segment but is not in the manifest.
    case unknown
    case quarantine
    /// A file whose name does not match any of raftlog's file name patterns.
    case unrecognized
  }

  var kind: Kind
  /// The path relative to the log directory.
  var name: String
  var bytes: Int
  /// A short description for the listing.
  var note: String
}

extension Inspection {
  /// Returns all files other than the log's segments, in a deterministic order. Returns an empty
  /// array if a single segment file is being inspected.
  func auxiliaryFiles() throws -> [AuxiliaryFile] {
    guard !isDetached else { return [] }
    let unlistedNames = Set(evidence.unlistedFiles.map(\.file.name))
    let known = evidence.files.filter { !unlistedNames.contains($0.name) }.compactMap {
      knownFile($0)
    }
    let segments = Set(effective.segments.map { effective.fileName($0.record) })
    let unknown = evidence.unlistedFiles.filter { !segments.contains($0.file.name) }.map { file in
      AuxiliaryFile(
        kind: Self.kind(file), name: file.file.name, bytes: file.file.size,
        note: DirectoryEvidence.FileNames.isPreallocated(file.file.name) ? "unused" : file.detail)
    }
    let snapshots = snapshots(isDeep: false).map {
      AuxiliaryFile(
        kind: .snapshot, name: $0.name.description, bytes: $0.bytes,
        note: $0.finding.map { "unusable: \($0.detail)" }
          ?? RangeFormat.entries(1, $0.name.index))
    }
    let others = evidence.unrecognizedFiles.filter { !$0.isRegular || SnapshotName($0.name) == nil }
    let unrecognized = others.map {
      AuxiliaryFile(kind: .unrecognized, name: $0.name, bytes: $0.size, note: "ignored")
    }
    return known + snapshots + unknown + (try quarantined()) + unrecognized
  }

  private static func kind(_ file: UnlistedFileEvidence) -> AuxiliaryFile.Kind {
    if DirectoryEvidence.FileNames.isPreallocated(file.file.name) { return .preallocated }
    let verdict = Verdict.decide(.unlisted(file.content, isLive: false))
    return verdict == .leftover ? .leftover : .unknown
  }

  private func knownFile(_ file: FileInfo) -> AuxiliaryFile? {
    let names = DirectoryEvidence.FileNames.self
    func described(_ kind: AuxiliaryFile.Kind, _ note: String) -> AuxiliaryFile {
      AuxiliaryFile(kind: kind, name: file.name, bytes: file.size, note: note)
    }
    if let i = ManifestHeader.names.firstIndex(of: file.name) {
      return described(.manifest, note(evidence.manifests[i]))
    }
    if let i = VoteFile.names.firstIndex(of: file.name) {
      return described(.vote, note(evidence.votes[i]))
    }
    switch file.name {
    case WatermarkRecord.fileName: return described(.watermark, watermarkSummary)
    case names.lock: return described(.lock, isLive ? "held by a writer" : "not held")
    case names.reserve, names.headroom: return described(.reserve, "freed on a full disk")
    default: return nil
    }
  }

  /// Describes the contents of the watermark file and any damage to it.
  var watermarkSummary: String {
    var parts: [String] = []
    if let record = evidence.watermark.record {
      let last = record.last.index
      parts.append(last == 0 ? "no sync recorded" : "synced through entry \(last)")
      if record.commit.index > 0 { parts.append("commit hint \(record.commit.index)") }
    }
    // A fault without a finding may come from a slot that a running writer was overwriting.
    let isConfirmed = !isLive || findings.contains { $0.file == WatermarkRecord.fileName }
    if isConfirmed, let fault = evidence.watermark.fault { parts.append(fault.message) }
    return parts.joined(separator: ", ")
  }

  private func note(_ copy: ManifestCopy) -> String {
    switch copy {
    case .missing: "deleted during the scan"
    case .unusable(let error), .unsupported(let error): error.message
    case .unreadable(let failure): "\(failure)"
    case .usable(let scan):
      "edit \(scan.lastEditNumber)" + (scan.isClean ? "" : ", invalid tail")
    }
  }

  private func note(_ copy: VoteCopy) -> String {
    switch copy {
    case .missing: "deleted during the scan"
    case .unusable(let error), .unsupported(let error): error.message
    case .unreadable(let failure): "\(failure)"
    case .usable(let file): "generation \(file.generation), term \(file.state.term)"
    }
  }

  /// Lists the files in `quarantine/`.
  private func quarantined() throws -> [AuxiliaryFile] {
    let name = DirectoryEvidence.FileNames.quarantine
    let files: [FileInfo]
    do throws(StorageError) {
      files = try CommandEnvironment.directory("\(path)/\(name)").list()
    } catch {
      if error.isNotFound || error.errno == .notDirectory { return [] }
      throw error
    }
    return files.map {
      AuxiliaryFile(
        kind: .quarantine, name: "\(name)/\($0.name)", bytes: $0.size, note: "not checked")
    }
  }
}
