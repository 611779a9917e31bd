import LogBuffers
import LogFormat
import LogIO
import LogRecovery
import SystemPackage
import Testing

#if canImport(FoundationEssentials)
  import FoundationEssentials
#else
  import Foundation
#endif

/// A checked-in log directory in format version 2, with the `.expected` file that describes it.
///
/// Tests must never modify these files. Copy the directory before opening it for writing.
struct GoldenDirectory {
  /// Every directory under `Golden/version-2`.
  static let names = ["clean", "compacted", "killed", "terms", "torn", "voted"]
  static let root = FilePath(#filePath).removingLastComponent().appending("Golden/version-2").string

  let directory: POSIXDirectory
  private let expected: [String]

  init(_ name: String) throws {
    directory = try POSIXDirectory(path: "\(Self.root)/\(name)")
    let file = try POSIXDirectory(path: Self.root).open("\(name).expected", .read)
    expected = try file.contents().text.split(separator: "\n").map { String($0) }
  }

  /// Returns the lines of the `.expected` file that begin with `keyword`.
  func expectedLines(_ keyword: String) -> [String] {
    expected.filter { $0 == keyword || $0.hasPrefix(keyword + " ") }
  }

  /// The expected `hardstate` line. Defaults to the initial hard state if the file has no such
  /// line.
  var hardStateLine: String { expectedLines("hardstate").first ?? HardState().goldenLine }

  /// The last index that the writer had acknowledged when it was killed, or `nil` if the
  /// `.expected` file has no `acknowledged` line.
  var acknowledgedIndex: LogIndex? {
    get throws {
      guard let line = expectedLines("acknowledged").first else { return nil }
      let index: LogIndex = try #require(UInt64(line.dropFirst("acknowledged ".count)))
      return index
    }
  }

  /// Returns the name, size and checksum of each file in the directory, formatted like the `file`
  /// lines of the `.expected` file.
  func actualFileLines() throws -> [String] {
    try directory.list().map { file in
      let bytes = try directory.open(file.name, .read).contents()
      return "file \(file.name) \(bytes.count) \(Hex.string(CRC32C.checksum(bytes.span)))"
    }
  }

  /// Copies every file to the directory at `path`.
  func copy(to path: String) throws {
    let copy = try POSIXDirectory(path: path)
    for file in try directory.list() {
      let bytes = try directory.open(file.name, .read).contents()
      try copy.open(file.name, .create).write(bytes, at: 0)
    }
  }
}

extension StorageFile {
  /// Reads the entire file.
  func contents() throws -> Bytes { try read(try size(), at: 0) }
}

extension Verdict.Severity {
  /// The severity as a line of an `.expected` file.
  var goldenLine: String { "severity \(self)" }
}

extension Entry {
  /// The entry as a line of an `.expected` file.
  var goldenLine: String { "entry \(index) \(term) \(time) \(kind) \(Hex.string(checksum))" }
  var goldenPayloadLine: String { "payload \(index) \(Data(payload.array).base64EncodedString())" }
}

extension HardState {
  /// The term and vote as a line of an `.expected` file.
  var goldenLine: String { "hardstate \(term) \(vote.map { "\($0)" } ?? "-")" }
}
