import SystemPackage
import TestSupport
import Testing

/// Keeps `Node` deterministic, so that the simulator can run the same code as production.
@Suite struct ImportTests {
  private static let allowed: Set<Substring> = [
    "LogBuffers", "DequeModule", "LogFormat", "LogStorage", "Raft", "LogRecovery", "LogIO",
  ]

  @Test func nodeUsesOnlyAllowedImportsAndNoConcurrency() throws {
    var package = FilePath(#filePath)
    for _ in 0..<4 { package.removeLastComponent() }
    let folder = package.appending("Sources/Consensus/RaftNode").string
    let names = try TextFile.names(below: folder, ending: ".swift")
    #expect(names.count >= 20)
    for name in names {
      let text = try TextFile.text(of: name, in: folder)
      for line in text.split(separator: "\n") where line.contains(#/^(\S+ )*import /#) {
        #expect(Self.allowed.contains(line.split(separator: " ").last!), "\(name): \(line)")
      }
      #expect(!text.contains(/\b(async|await|Task)\b/), "\(name) uses Swift concurrency")
    }
  }
}
