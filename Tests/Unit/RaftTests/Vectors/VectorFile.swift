import TestSupport
import Testing

/// One test case in a vector file.
struct VectorBlock {
  var line: Int
  var directive: String
  /// The arguments in order, each written as `name=value` or `name=(a,b)`.
  var arguments: [(name: String, value: String)]
  var input: [String]
  var expected: [String]

  subscript(name: String) -> String? { arguments.first { $0.name == name }?.value }

  /// Returns the elements of a list argument such as `(1,2,_)`.
  func list(_ name: String) -> [String]? {
    self[name].map { value in
      value.filter { !"() ".contains($0) }.split(separator: ",").map(String.init)
    }
  }
}

/// Reads test data in the `datadriven` format that etcd-io/raft uses.
///
/// Each block consists of a directive with arguments, input lines, a `----` separator, the expected
/// output and a blank line. Lines between blocks that start with `#` are comments.
enum VectorFile {
  /// The directory named by RAFTLOG_VECTORS; empty if the variable is not set.
  static var folder: String { EnvironmentVariable.value(of: "RAFTLOG_VECTORS") ?? "" }

  static var isAvailable: Bool {
    !names(in: "quorum").isEmpty && !names(in: "confchange").isEmpty
  }

  /// Returns the vector files in a subdirectory, or an empty array if it does not exist.
  static func names(in subdirectory: String) -> [String] {
    let names = try? TextFile.names(below: "\(folder)/etcd-raft/\(subdirectory)", ending: ".txt")
    return (names ?? []).map { "\(subdirectory)/\($0)" }
  }

  static func blocks(of name: String) throws -> [VectorBlock] {
    let lines = try TextFile.text(of: name, in: "\(folder)/etcd-raft")
      .split(separator: "\n", omittingEmptySubsequences: false).map(String.init)
    var blocks: [VectorBlock] = []
    var i = 0
    while i < lines.count {
      guard !lines[i].isEmpty, !lines[i].hasPrefix("#") else {
        i += 1
        continue
      }
      var block = try block(at: i, lines[i])
      i += 1
      while i < lines.count, lines[i] != "----" {
        block.input.append(lines[i])
        i += 1
      }
      i += 1
      while i < lines.count, !lines[i].isEmpty {
        block.expected.append(lines[i])
        i += 1
      }
      blocks.append(block)
    }
    return blocks
  }

  private static func block(at index: Int, _ line: String) throws -> VectorBlock {
    let pattern = /([a-z]+)=(\([^)]*\)|\S+)/
    let directive = try #require(line.split(separator: " ").first)
    return VectorBlock(
      line: index + 1, directive: String(directive),
      arguments: line.matches(of: pattern).map { (String($0.1), String($0.2)) }, input: [],
      expected: [])
  }
}
