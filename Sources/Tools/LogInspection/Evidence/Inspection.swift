import LogArchive
import LogFormat
import LogIO
import LogRecovery
import RaftLogToolSupport
import SystemPackage

#if canImport(Darwin)
  import Darwin
#elseif canImport(Musl)
  import Musl
#else
  import Glibc
#endif

/// The evidence and findings from a read-only scan of a log.
///
/// The scan does not take the directory lock. It uses `StableScan` so that concurrent writes are
/// not mistaken for damage.
struct Inspection {
  /// The path given on the command line.
  let path: String
  let directory: any StorageDirectory
  let scan: StableScan
  var diagnosis: Diagnosis { scan.diagnosis }
  /// The findings that `StableScan` confirmed. Each refers to its file by the name on disk.
  ///
  /// If the manifest is lost or unreadable, the list also includes the damage that `reconstruction`
  /// found in the segments.
  let findings: [Finding]
  /// Whether a writer holds the directory lock.
  let isLive: Bool
  /// Whether the path refers to a single segment file instead of a log directory.
  let isDetached: Bool
  /// Whether this inspection uses a manifest synthesized from segment headers in place of a lost
  /// manifest.
  let isReconstructed: Bool
  /// Maps the file names in a synthesized manifest to the names on disk.
  private let onDiskNames: [String: String]
  /// A second inspection of the log that uses a manifest synthesized from segment headers. Empty if
  /// the real manifest is usable or the log cannot be reconstructed.
  ///
  /// The array has at most one element. It is not an optional, because a struct cannot store an
  /// optional of its own type.
  private let reconstruction: [Inspection]

  /// Scans the log directory or segment file at `path`.
  ///
  /// - Throws: `CommandFailure` with the status `noLog` if there is no log at `path`. With
  ///   `allowsBootstrap`, the directory of a node that has not created its log yet is accepted.
  init(
    _ path: String, depth: ScanDepth = .batchIndexes, label: String = "reading",
    allowsBootstrap: Bool = false
  ) throws {
    let directory: any StorageDirectory
    do throws(StorageError) {
      directory = ReadLedger.watch(try CommandEnvironment.directory(path))
    } catch {
      switch error.errno {
      case .notDirectory: try self.init(detached: path, depth: depth, label: label)
      case .noSuchFileOrDirectory: throw Self.noLog(path, "no such file or directory")
      default: throw error
      }
      return
    }
    try self.init(path, directory, isDetached: false, depth: depth, label: label)
    if diagnosis.isUninitialized, !(allowsBootstrap && isNode) {
      let isArchive = try directory.list().contains { ArchiveHistory.isDirectory($0.name) }
      throw Self.noLog(
        path,
        isArchive
          ? "it is an archive, which only `ls`, `verify` and `dump` accept"
          : "the directory has not been initialized")
    }
  }

  private init(detached path: String, depth: ScanDepth, label: String) throws {
    let (parent, name) = try Self.location(of: path)
    let segment = try DetachedSegment(name, in: parent)
    let directory = try DetachedSegment.directory(of: [segment], over: parent, path: parent.path)
    try self.init(
      path, directory, isDetached: true, onDiskNames: [segment.canonicalName: name], depth: depth,
      label: label)
  }

  init(
    _ path: String, _ directory: any StorageDirectory, isDetached: Bool,
    isReconstructed: Bool = false,
    onDiskNames: [String: String] = [:], depth: ScanDepth, label: String
  ) throws {
    self.path = path
    self.isDetached = isDetached
    self.isReconstructed = isReconstructed
    self.onDiskNames = onDiskNames
    let progress = ProgressLine(label)
    let scan = try StableScan(
      directory, depth: depth, progress: { done, total in progress.show(done, of: total) },
      pause: { Pause.milliseconds(20) })
    self.scan = scan
    self.directory = scan.retainingDirectory
    isLive = scan.isLive
    let scanFindings = scan.findings.map { finding in
      var finding = finding
      finding.file = onDiskNames[finding.file] ?? finding.file
      if isDetached { finding.detail += Self.noManifestSuffix }
      return finding
    }
    reconstruction =
      isReconstructed ? [] : try Self.reconstruct(scan, path, directory, depth: depth, label: label)
    findings = scanFindings + reconstruction.flatMap(\.segmentFindings)
  }

  /// Splits a file path into its parent directory and file name.
  private static func location(
    of path: String
  ) throws -> (directory: any StorageDirectory, name: String) {
    if let location = CommandEnvironment.file(path) { return location }
    let file = try RegularFile(path)
    return (try POSIXDirectory(path: file.directory), file.name)
  }

  fileprivate static func noLog(_ path: String, _ reason: String) -> CommandFailure {
    CommandFailure(
      .noLog, "no log at \(path): \(reason); specify a log directory or a segment file")
  }
}

/// The location of a regular file after resolving symbolic links.
private struct RegularFile {
  let directory: String
  let name: String

  init(_ path: String) throws {
    guard let resolved = unsafe realpath(path, nil) else {
      let reason = Errno(rawValue: errno)
      guard reason == .notDirectory || reason == .noSuchFileOrDirectory else {
        throw StorageError(.open, path: path, errno: reason)
      }
      throw Inspection.noLog(path, "no such file or directory")
    }
    defer { unsafe free(resolved) }
    var status = stat()
    // Check the file type first, because opening a FIFO or a device can block indefinitely.
    guard unsafe stat(resolved, &status) == 0, status.st_mode & S_IFMT == S_IFREG else {
      throw Inspection.noLog(path, "not a directory or a regular file")
    }
    let file = FilePath(unsafe String(cString: resolved))
    directory = file.removingLastComponent().string
    name = file.lastComponent?.string ?? ""
  }
}

extension Inspection {
  /// Reconstructs the log from segment headers if the manifest is lost or unreadable.
  ///
  /// Returns an empty array if the manifest is usable, a file has an unsupported format, no
  /// segment has a valid header, or the headers contradict each other.
  private static func reconstruct(
    _ scan: StableScan, _ path: String, _ directory: any StorageDirectory,
    depth: ScanDepth, label: String
  ) throws -> [Inspection] {
    let (diagnosis, evidence) = (scan.diagnosis, scan.diagnosis.evidence)
    guard evidence.manifest == nil || diagnosis.isManifestUnreadable, !diagnosis.isUninitialized,
      !diagnosis.findings.contains(where: { $0.verdict == .unsupported })
    else { return [] }
    let listed = evidence.segments.filter {
      $0.header == .valid && $0.fileBytes != nil && !$0.isUnopenable
    }
    let unlisted = evidence.unlistedFiles.filter { $0.scan != nil }
    var segments: [DetachedSegment] = []
    for name in listed.map(\.record.fileName) + unlisted.map(\.file.name) {
      do {
        segments.append(try DetachedSegment(name, in: directory))
      } catch let failure as CommandFailure {
        // The file has out-of-range values or was deleted after the scan.
        Output.printDiagnostic("skipping segment: \(failure.message)")
      }
    }
    guard !segments.isEmpty else { return [] }
    let overlay = try DetachedSegment.directory(of: segments, over: directory, path: path)
    let names = segments.map { ($0.canonicalName, $0.fileName) }
    let inspection = try Inspection(
      path, overlay, isDetached: false, isReconstructed: true,
      onDiskNames: Dictionary(names, uniquingKeysWith: { $1 }), depth: depth, label: label)
    return inspection.evidence.manifest == nil ? [] : [inspection]
  }

  /// The suffix added to the detail of findings that were made without the real manifest.
  private static let noManifestSuffix = "; segment checked without a manifest"

  /// The findings about segment headers, frames and footers.
  ///
  /// These are the findings to report for a reconstructed log. Its other findings may be artifacts
  /// of the synthesized manifest.
  private var segmentFindings: [Finding] {
    let lastIndices = Dictionary(
      segments.map { (fileName($0.record), $0.record.end?.index) }, uniquingKeysWith: { $1 })
    return findings.compactMap { finding in
      switch finding.evidence {
      case .segmentBreak:
        // Ignore damage to entries that a later segment replaced.
        if let last = lastIndices[finding.file] ?? nil, let first = finding.firstIndex, first > last
        {
          return nil
        }
      case .header, .footer, .unknownKind: break
      default: return nil
      }
      var finding = finding
      finding.detail += Self.noManifestSuffix
      return finding
    }
  }

  var evidence: DirectoryEvidence { diagnosis.evidence }

  /// Whether the directory belongs to a cluster node. The watermark file still shows this if the
  /// vote files and the snapshots are lost.
  var isNode: Bool {
    !isDetached && evidence.belongsToNode
  }

  /// Whether the node has not finished bootstrapping or joining a cluster.
  var isBootstrapping: Bool {
    isNode && evidence.files.contains { $0.name == DirectoryEvidence.FileNames.bootstrap }
  }

  /// The state recorded in the manifest, or `nil` if no copy is usable.
  var manifest: ManifestState? { evidence.manifest?.state }

  /// The first index of the log, or 1 if no copy of the manifest is usable.
  var firstIndex: LogIndex { manifest?.firstIndex ?? 1 }

  /// The segments in log order, excluding the empty placeholder that `DetachedSegment` may add to a
  /// synthesized manifest.
  var segments: [SegmentEvidence] {
    evidence.segments.filter { $0.record.uid != DetachedSegment.placeholderUID }
  }

  /// Returns the on-disk file name of a segment.
  func fileName(_ record: SegmentRecord) -> String {
    onDiskNames[record.fileName] ?? record.fileName
  }

  /// The number of segments that were checked by header and footer only.
  var unscannedSegmentCount: Int {
    segments.count { $0.fileBytes != nil && $0.scan == nil }
  }

  /// The inspection to display: the reconstruction from segment headers if there is one, otherwise
  /// `self`.
  var effective: Inspection { reconstruction.first ?? self }

  /// Returns the doubts that affect `range`. Call this on the original inspection, because a
  /// synthesized manifest proves nothing.
  func doubts(about range: ClosedRange<LogIndex> = 1...LogIndex.max) throws -> [Doubt] {
    guard isDetached else { return try scan.doubts(about: range) }
    return [
      Doubt(
        Loss(first: firstIndex), because: "a segment cannot show later writes; pass its directory")
    ]
  }

  /// Returns a view for reading entries. Throws if the manifest is lost or unreadable.
  func view() throws -> LogView {
    guard let view = LogView(scan) else {
      try requireSupportedFormat()
      if let readError = findings.first(where: { $0.verdict == .inputOutput }) {
        throw CommandFailure(.ioError, "\(path): \(readError)")
      }
      throw CommandFailure(
        .lost, "\(path): the manifest is lost; run `walinspect explain` for details")
    }
    return view
  }

  /// Returns the inspection from which entries can be read.
  ///
  /// If the manifest is usable, the result is `self`. Otherwise, this method prints a warning to
  /// standard error and returns the inspection that was reconstructed from segment headers.
  ///
  /// - Throws: `CommandFailure` if the manifest is unusable and the log cannot be reconstructed.
  func requireReadable() throws -> Inspection {
    guard manifest == nil || diagnosis.isManifestUnreadable else { return self }
    try requireSupportedFormat()
    guard !reconstruction.isEmpty else {
      throw CommandFailure(.lost, "\(path): no segment has a readable header")
    }
    warnIfReconstructed()
    return effective
  }

  private func requireSupportedFormat() throws {
    guard let finding = findings.first(where: { $0.verdict == .unsupported }) else { return }
    throw CommandFailure(.refused, "\(path): \(finding)")
  }

  /// Prints a warning to standard error if the log was reconstructed from segment headers.
  func warnIfReconstructed() {
    guard let log = reconstruction.first else { return }
    let count = TextFormat.count(log.segments.count, "segment", "segments")
    let source = log.segments.count == 1 ? "its header" : "their headers"
    let state = diagnosis.isManifestUnreadable ? "unreadable" : "lost"
    Output.printDiagnostic("\(path): the manifest is \(state); reading \(count) using \(source)")
  }
}

extension [Doubt] {
  /// Prints the doubts on standard error, and returns the exit status of a command that has them and
  /// whose result `isComplete` otherwise.
  func report(isComplete: Bool) -> ExitStatus {
    for doubt in self { Output.printDiagnostic("note: \(doubt)") }
    return isEmpty && isComplete ? .clean : .corrupt
  }
}
