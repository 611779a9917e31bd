import SystemPackage

/// Reads files sequentially.
package enum TextFile {
  /// Reads an entire file into memory and decodes it as UTF-8.
  ///
  /// - Throws: `Errno`.
  package static func read(_ path: String) throws -> String {
    var bytes: [UInt8] = []
    try forEachChunk(of: path) { bytes += $0 }
    return String(decoding: bytes, as: UTF8.self)
  }

  /// Reads a file or a pipe to its end, in chunks of at most 64 KiB.
  ///
  /// - Throws: `Errno`, or the error of `body`.
  package static func forEachChunk(of path: String, _ body: ([UInt8]) throws -> Void) throws {
    let file = try FileDescriptor.open(FilePath(path), .readOnly)
    try file.closeAfter {
      while true {
        let chunk = try unsafe [UInt8](unsafeUninitializedCapacity: 64 << 10) { buffer, count in
          count = try unsafe file.read(into: UnsafeMutableRawBufferPointer(buffer))
        }
        if chunk.isEmpty { return }
        try body(chunk)
      }
    }
  }
}
