#if canImport(FoundationEssentials)
  import FoundationEssentials
#else
  import Foundation
#endif

/// Reads and writes test fixtures, such as scenarios and their transcripts.
package enum TextFile {
  package static func text(of name: String, in directory: String) throws -> String {
    try String(contentsOfFile: "\(directory)/\(name)", encoding: .utf8)
  }

  package static func write(_ text: String, to name: String, in directory: String) throws {
    try text.write(toFile: "\(directory)/\(name)", atomically: true, encoding: .utf8)
  }

  /// Returns the sorted relative paths of the files under `directory` that end in `suffix`.
  package static func names(below directory: String, ending suffix: String) throws -> [String] {
    try FileManager.default.subpathsOfDirectory(atPath: directory)
      .filter { $0.hasSuffix(suffix) }.sorted()
  }
}
