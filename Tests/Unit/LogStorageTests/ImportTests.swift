import SystemPackage
import TestSupport
import Testing

/// Keeps `LogEngine` deterministic, although the rest of its module uses Foundation and threads.
@Suite struct ImportTests {
  @Test(arguments: ["Engine", "Repair", "Transfer"])
  func engineImportsNoRuntimeLibraries(part: String) throws {
    var package = FilePath(#filePath)
    for _ in 0..<4 { package.removeLastComponent() }
    let folder = package.appending("Sources/Storage/LogStorage/\(part)").string
    let names = try TextFile.names(below: folder, ending: ".swift")
    #expect(!names.isEmpty)
    for name in names {
      let text = try TextFile.text(of: name, in: folder)
      #expect(!text.contains(/import (Foundation|Dispatch|ServiceLifecycle)/), "\(name)")
    }
  }
}
