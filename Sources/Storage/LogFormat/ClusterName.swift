package import LogBuffers

/// The name that an operator gave a cluster when it was created.
///
/// A group ID is random, so a node's options cannot state which one they expect. They can state the
/// name. It is encoded as its size (u8) and its UTF-8 bytes, and a size of 0 stands for no name.
package struct ClusterName: Hashable, Sendable, CustomStringConvertible {
  package static let bytesMax = 255
  /// What `init` accepts, for error messages.
  package static let requirement = "1 to \(bytesMax) bytes of UTF-8 without control characters"

  package let description: String

  /// Returns `nil` unless `text` meets the `requirement`. Names from peers appear in log messages.
  package init?(_ text: String) {
    guard (1...Self.bytesMax).contains(text.utf8.count),
      !text.unicodeScalars.contains(where: { $0.properties.generalCategory == .control })
    else { return nil }
    description = text
  }

  /// Describes a cluster that may have no name, for error messages.
  package static func phrase(_ name: ClusterName?) -> String {
    name.map { "the cluster \"\($0)\"" } ?? "a cluster without a name"
  }
}

extension ByteWriter {
  package mutating func clusterName(_ name: ClusterName?) {
    let text = Bytes(name?.description ?? "")
    u8(UInt8(text.count))
    bytes(text.span)
  }
}

extension ByteReader {
  @_lifetime(self: copy self)
  package mutating func clusterName() throws(FormatError) -> ClusterName? {
    let (start, count) = (offset, Int(try u8()))
    guard count > 0 else { return nil }
    let text = String(validating: Bytes(copying: try span(count)).array, as: UTF8.self)
    guard let text, let name = ClusterName(text) else {
      throw FormatError(.inconsistent, "invalid cluster name", at: start)
    }
    return name
  }
}
