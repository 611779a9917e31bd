public import LogBuffers
public import LogFormat
public import LogIO

/// An open snapshot file with a validated header and footer.
public struct SnapshotContent: Sendable {
  /// Returns bytes of the file. The result is shorter than `count` only at the end of the file.
  package typealias Read = @Sendable (_ count: Int, _ offset: Int) throws -> Bytes

  /// The snapshot's header.
  public let header: SnapshotHeader
  /// The file size in bytes.
  public let fileBytes: Int
  package let footer: SnapshotFooter
  package let read: Read
  /// The size of the reads of `state`. It must be at least `SnapshotDecoder.blockBytesMax`.
  package var windowBytes = 1 << 20
  private let decoder: SnapshotDecoder

  /// Opens a snapshot file and validates its header and footer.
  ///
  /// - Parameters:
  ///   - name: The file name.
  ///   - group: The required group ID, or `nil` (the default) to accept any.
  ///   - directory: The directory that contains the file.
  /// - Throws: `FormatError` if the header or footer is invalid or the group ID differs, or
  ///   `StorageError` if the file cannot be read.
  public init(_ name: String, group: UID? = nil, in directory: any StorageDirectory) throws {
    let file = try directory.open(name, .read)
    try self.init(fileBytes: file.size(), read: { try file.read($0, at: $1) }) { header in
      guard let group, header.group != group else { return }
      throw FormatError(
        .foreign, "\(name) belongs to another cluster (group ID \(header.group), expected \(group))"
      )
    }
  }

  /// Opens a snapshot from any source. `validate` can reject it before the footer is read.
  package init(
    fileBytes: Int, read: @escaping Read, validate: (SnapshotHeader) throws -> Void = { _ in }
  ) throws {
    (self.fileBytes, self.read) = (fileBytes, read)
    let prefix = try read(min(fileBytes, SnapshotHeader.bytesMax), 0)
    header = try SnapshotHeader(decoding: prefix.span)
    try validate(header)
    let footerOffset = max(header.bytes, fileBytes - SnapshotFooter.bytes)
    let footerBytes = try read(SnapshotFooter.bytes, footerOffset)
    footer = try SnapshotFooter(decoding: footerBytes.span, at: footerOffset)
    let headerBytes = prefix[0..<header.bytes]
    decoder = SnapshotDecoder(header: headerBytes.span, footer: footer)
  }

  /// A new reader positioned at the start of the state machine data.
  public var state: SnapshotStateReader { SnapshotStateReader(read, decoder, windowBytes) }

  /// Reads every block to verify its checksum.
  package func verify() throws {
    var reader = state
    while try reader.next() != nil {}
  }
}

/// Reads the state machine data in a snapshot file sequentially.
///
/// Each block's checksum is verified before the block is returned.
public struct SnapshotStateReader: Sendable {
  private let windowBytes: Int
  private let read: SnapshotContent.Read
  private var decoder: SnapshotDecoder
  /// The buffered file contents, starting at `windowOffset`.
  private var window = Bytes()
  private var windowOffset = 0

  fileprivate init(
    _ read: @escaping SnapshotContent.Read, _ decoder: SnapshotDecoder, _ windowBytes: Int
  ) {
    self.windowBytes = windowBytes
    self.read = read
    self.decoder = decoder
  }

  /// The number of bytes of state machine data left to read.
  public var remaining: Int { decoder.remaining }

  /// Returns the next block of at most 256 KiB, or `nil` after the last block.
  ///
  /// - Throws: `FormatError` if the file is corrupt, or `StorageError` if it cannot be read.
  public mutating func next() throws -> Bytes? {
    if remaining > 0, windowOffset + window.count < decoder.offset + SnapshotDecoder.blockBytesMax {
      windowOffset = decoder.offset
      window = try read(windowBytes, windowOffset)
    }
    // The window is never filled if the snapshot's state is empty, so clamp the offset.
    let rest = window[min(decoder.offset - windowOffset, window.count)..<window.count]
    return try decoder.block(rest.span)
  }
}
