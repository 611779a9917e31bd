import SystemPackage
import TestSupport
import Testing

/// Keeps the Raft core deterministic by forbidding imports that provide I/O, clocks or threads.
@Suite struct ImportTests {
  private static let allowed = ["LogFormat", "DequeModule"]

  @Test func coreUsesOnlyAllowedImportsAndNoConcurrency() throws {
    var package = FilePath(#filePath)
    for _ in 0..<4 { package.removeLastComponent() }
    let folder = package.appending("Sources/Consensus/Raft").string
    let names = try TextFile.names(below: folder, ending: ".swift")
    #expect(names.count >= 3)
    var imported = 0
    for name in names {
      let text = try TextFile.text(of: name, in: folder)
      let imports = text.split(separator: "\n").filter { $0.contains(#/^(\S+ )*import /#) }
      imported += imports.count
      for line in imports {
        #expect(Self.allowed.contains(String(line.split(separator: " ").last!)), "\(name): \(line)")
      }
      #expect(!text.contains(/\b(async|await|Task)\b/), "\(name) uses Swift concurrency")
    }
    #expect(imported >= 20)
  }
}
