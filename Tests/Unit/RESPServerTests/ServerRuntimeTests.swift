import SystemPackage
import TestSupport
import Testing

/// Keeps `ServerRuntime` the server's only way into the runtime.
@Suite struct ServerRuntimeTests {
  @Test func noOtherFileUsesTheNodeHandle() throws {
    var package = FilePath(#filePath)
    for _ in 0..<4 { package.removeLastComponent() }
    let folder = package.appending("Sources/Server/RESPServer").string
    let users = try TextFile.names(below: folder, ending: ".swift").filter {
      try TextFile.text(of: $0, in: folder).contains(/NodeHandle|preparedRuntime/)
    }
    #expect(users == ["Server/ServerRuntime.swift"])
  }
}
