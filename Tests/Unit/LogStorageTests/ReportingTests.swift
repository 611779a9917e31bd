import InMemoryLogging
import LogBuffers
import LogIO
import LogStorage
import Logging
import SimulatedIO
import TestSupport
import Testing

/// Tests the storage events that a standalone log writes to its logger.
@Suite(.timeLimit(.minutes(10))) struct ReportingTests {
  private let temporary = TemporaryDirectory()
  private let handler = InMemoryLogHandler()
  private let directory: POSIXDirectory
  private var options = LogOptions()

  /// Creates an empty log and closes it.
  init() async throws {
    directory = try POSIXDirectory(path: temporary.path)
    options.engine.reserveBytes = 0
    try await SegmentedLog.open(temporary.path, options: options).close()
    options.logger = Logger(label: "test") { [handler] _ in handler }
  }

  @Test func cleanReopenLogsNothing() async throws {
    try await SegmentedLog.open(temporary.path, options: options).close()
    #expect(handler.entries.isEmpty)
  }

  @Test(arguments: [(["vote-0"], "K", Logger.Level.notice), (["vote-0", "vote-1"], "Q", .error)])
  func findingIsLoggedBySeverity(corrupt: [String], verdict: String, level: Logger.Level)
    async throws
  {
    for name in corrupt { try directory.open(name, .update).write(Bytes("garbage"), at: 0) }
    try await SegmentedLog.open(temporary.path, options: options).close()
    let entry = try #require(handler.entries.first)
    #expect(entry.message == "recovery finding")
    #expect(entry.metadata["verdict"] == "\(verdict)")
    #expect(entry.level == level)
  }

  @Test func findingIsLoggedOnceWhenRecoveryFailsOnAFullDisk() throws {
    let disk = SimulatedDisk()
    _ = try LogOpener.open(disk, options: options.engine, seed: 1, reporter: .silent)
    // Recovery releases this one-byte reserve and tries again, but the disk is still full.
    var executor = DiskExecutor(directory: disk)
    try executor.run([.create("reserve", zeros: 1), .close("reserve"), .remove("vote-0")])
    disk.capacity = 0
    #expect(throws: LogError.self) { try SegmentedLog.open(disk, options: options, seed: 2) }
    #expect(handler.entries.count { $0.metadata["verdict"] == "K" } == 1)
  }

  @Test mutating func toleratedBackgroundErrorIsLogged() async throws {
    try directory.makeDirectory("reserve")
    options.engine.reserveBytes = 4096
    let log = try SegmentedLog.open(temporary.path, options: options)
    #expect(try await log.append(Bytes("entry")) == 1)
    while !handler.entries.contains(where: { $0.level == .warning }) {
      try await Task.sleep(for: .milliseconds(1))
    }
    try await log.close()
    let warnings = handler.entries.filter { $0.level == .warning }
    #expect(warnings.map(\.message) == ["background file operation failed"])
    #expect(warnings.first?.metadata["path"] == "\(temporary.path)/reserve")
  }
}
