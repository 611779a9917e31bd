import LogBuffers
import LogFormat
import LogIO
import LogRecovery
import RaftSimulation
import SimulatedIO
import TestSupport
import Testing

/// Tests the export of simulated crash images to a real file system.
@Suite struct CrashedDirectoryTests {
  /// Collects the first few crash images of each origin.
  private final class Collector: CrashVisitor {
    static let imagesPerOrigin = 8
    private(set) var images: [CrashedDirectory] = []

    var isFull: Bool { !CrashOrigin.allCases.contains(where: wants) }

    func wants(_ origin: CrashOrigin) -> Bool {
      images.count { $0.origin == origin } < Self.imagesPerOrigin
    }
    func visit(_ directory: CrashedDirectory) { images.append(directory) }
  }

  /// The result of scanning a directory and replaying its log.
  private struct ScanResult: Equatable {
    var files: [FileInfo]
    var unrecognizedFiles: [FileInfo]
    var findings: [Finding]
    var isUninitialized: Bool
    var manifest: ManifestState?
    var votes: [VoteFile?]
    var entries: [Entry] = []

    init(_ directory: any StorageDirectory, _ depth: ScanDepth) throws {
      let evidence = try DirectoryEvidence.collect(directory, depth: depth)
      let diagnosis = Diagnosis(evidence)
      files = evidence.files
      unrecognizedFiles = evidence.unrecognizedFiles
      findings = diagnosis.findings
      isUninitialized = diagnosis.isUninitialized
      manifest = evidence.manifest?.state
      votes = evidence.votes.map(\.file)
      guard let view = LogView(diagnosis, in: directory) else { return }
      var entries: [Entry] = []
      try view.replay { batch in
        entries += batch
        return true
      }
      self.entries = entries
    }
  }

  @Test func exportedImageMatchesSimulatedImage() throws {
    var exploration = ExplorationOptions()
    exploration.pointsEvery = 20
    exploration.imagesPerPoint = 1
    exploration.samplesImages = true
    exploration.recoveryCrashEvery = 1
    let collector = Collector()
    for seed in UInt64(1)...40 where !collector.isFull {
      let explorer = StorageExplorer(seed: seed, exploration: exploration)
      explorer.visitor = collector
      for _ in 0..<2 { explorer.explore(explorer.randomSequence()) }
      #expect(explorer.report.failures.isEmpty, "\(explorer.report.failures)")
    }
    #expect(collector.images.count == Collector.imagesPerOrigin * CrashOrigin.allCases.count)
    #expect(collector.images.contains { $0.entries.count > 1 })
    let temporary = TemporaryDirectory()
    for (number, crashed) in collector.images.enumerated() {
      let real = try POSIXDirectory(path: "\(temporary.path)/\(number)", create: true)
      try crashed.write(to: real)
      let simulated = crashed.disk
      for name in crashed.fileNames {
        let (a, b) = (try real.open(name, .read), try simulated.open(name, .read))
        let size = try b.size()
        #expect(try a.size() == size, "\(name), \(crashed.history)")
        #expect(
          try a.read(size, at: 0) == b.read(size, at: 0), "\(name), \(crashed.history)")
      }
      for depth in [ScanDepth.recovery, .full] {
        let (realScan, simulatedScan) = (
          try ScanResult(real, depth), try ScanResult(simulated, depth)
        )
        #expect(realScan == simulatedScan, "\(crashed.history)")
        #expect(realScan.entries == crashed.entries, "\(crashed.history)")
      }
    }
  }

  @Test func imageWriterWritesRequestedImagesAndExpectations() throws {
    let temporary = TemporaryDirectory()
    let path = "\(temporary.path)/images"
    let writer = try ImageWriter(path: path, count: 20)
    let report = writer.run(seeds: 1...4, every: 20)
    #expect(report.failures.isEmpty, "\(report.failures)")
    #expect(writer.failure == nil)
    #expect(writer.written == [.crash: 12, .recovery: 6, .close: 2])
    let directory = try POSIXDirectory(path: path)
    let expected = (1...20).map { $0 < 10 ? "0000\($0).expected" : "000\($0).expected" }
    #expect(try directory.list().filter(\.isRegular).map(\.name) == expected)
    for name in expected {
      let file = try directory.open(name, .read)
      let lines = try file.read(file.size(), at: 0).text.split(separator: "\n")
      let image = try POSIXDirectory(path: "\(path)/\(name.prefix(5))")
      let scan = try ScanResult(image, .full)
      let status = scan.isUninitialized ? CrashedDirectory.noLogStatus : severity(scan)
      #expect(lines[0] == "verify \(status)")
      #expect(lines.count == 4 + scan.entries.count)
    }
    // A second run must not overwrite the existing images.
    let second = try ImageWriter(path: path, count: 1)
    _ = second.run(seeds: 1...1, every: 1)
    #expect(second.failure?.operation == .open)
    #expect(second.count == 0)
  }

  private func severity(_ scan: ScanResult) -> Int {
    scan.findings.map(\.verdict.severity.rawValue).max() ?? 0
  }
}
