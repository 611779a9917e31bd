// SnapshotContent: what a snapshot's file holds, whoever wants to know.
//
// What must always hold: nothing of the state is given to anybody before its block was found to be what was written.

public import LogBuffers
public import LogFormat
public import LogIO

/// A snapshot's file, of which the beginning and the end were read.
public struct SnapshotContent: Sendable {
  public let header: SnapshotHeader
  /// Bytes of the file.
  public let bytes: Int
  private let file: any StorageFile
  private let decoder: SnapshotDecoder

  /// - Parameters:
  ///   - name: of the file.
  ///   - group: whose it must be; nil for any.
  ///   - directory: where it lies.
  /// - Throws: `FormatError` if the file does not begin and end as a snapshot of this group; `StorageError` if it
  ///   cannot be read.
  public init(_ name: String, group: UID? = nil, in directory: any StorageDirectory) throws {
    file = try directory.open(name, .read)
    bytes = try file.size()
    let front = try file.read(min(bytes, SnapshotHeader.bytesMax), at: 0)
    header = try SnapshotHeader(decoding: front.span)
    if let group, header.group != group {
      throw FormatError(.foreign, "\(name) is of group \(header.group), and this is \(group)")
    }
    let endOffset = max(header.bytes, bytes - SnapshotFooter.bytes)
    let back = try file.read(SnapshotFooter.bytes, at: endOffset)
    let end = try SnapshotFooter(decoding: back.span, at: endOffset)
    let own = front[0..<header.bytes]
    decoder = SnapshotDecoder(header: own.span, end: end)
  }

  /// From now on what the disk has is read, and not what the memory remembers of it.
  public func forgetCached() { file.forgetCached() }

  /// The state, from its beginning.
  public var state: SnapshotState { SnapshotState(file, decoder) }
}

/// The state in a snapshot's file, as far as it was not read yet.
public struct SnapshotState: Sendable {
  private static let windowBytes = 1 << 20

  private let file: any StorageFile
  private var decoder: SnapshotDecoder
  /// Bytes of the file, and where they stand there.
  private var window = Bytes()
  private var windowOffset = 0

  fileprivate init(_ file: any StorageFile, _ decoder: SnapshotDecoder) {
    self.file = file
    self.decoder = decoder
  }

  /// Bytes that are still to come.
  public var remaining: Int { decoder.remaining }

  /// What comes next, 256 KiB at most; nil behind the last of it.
  ///
  /// - Throws: `FormatError` for a file that is not what its checksums say, `StorageError` for one that cannot be
  ///   read.
  public mutating func next() throws -> Bytes? {
    if remaining > 0, windowOffset + window.count < decoder.offset + SnapshotDecoder.blockBytesMax {
      windowOffset = decoder.offset
      window = try file.read(Self.windowBytes, at: windowOffset)
    }
    // An empty state takes no window.
    let rest = window[min(decoder.offset - windowOffset, window.count)..<window.count]
    return try decoder.block(rest.span)
  }
}
