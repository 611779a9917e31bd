package import LogBuffers
package import LogFormat
package import LogIO

/// The decoded contents of one copy of the manifest.
package struct ManifestScan: Sendable {
  /// The bytes after the last valid edit.
  package enum Tail: Hashable, Sendable {
    /// Only zeros follow, or the file ends.
    case clean
    /// Nonzero bytes follow that do not form a valid edit.
    case corrupt(FormatError)
  }

  /// The number of the last valid edit.
  package var lastEditNumber: UInt64
  /// The state after applying all valid edits.
  package var state: ManifestState
  package var tail: Tail
  /// The byte offset just past the last valid edit.
  package var end: Int
  /// The valid edits, kept for diagnostics and for comparing the two copies.
  package var edits: [ManifestEdit]
  package var fileBytes: Int
  /// False if the log uses a newer feature that this version can read but not write.
  package var isWritable: Bool
  package var failure: ReadFailure?
  /// The unreadable byte ranges of the file.
  package var unreadable: [Range<Int>] { failure?.unreadable ?? [] }

  package var isClean: Bool { tail == .clean }
  /// Whether unreadable bytes after the last valid edit may contain more edits.
  package var hasUnreadableTail: Bool { !isClean && unreadable.contains { $0.upperBound > end } }
}

/// The result of reading one copy of the manifest.
package enum ManifestCopy: Sendable {
  case missing
  /// The header or the first edit is invalid, or the file is too large.
  case unusable(FormatError)
  /// No edit could be decoded, and an I/O error occurred.
  case unreadable(ReadFailure)
  /// The file requires a newer version of raftlog.
  case unsupported(FormatError)
  case usable(ManifestScan)

  /// The read errors in this copy, if any.
  package var failure: ReadFailure? {
    switch self {
    case .unreadable(let failure): failure
    case .usable(let scan): scan.failure
    case .missing, .unusable, .unsupported: nil
    }
  }

  package var scan: ManifestScan? {
    if case .usable(let scan) = self { return scan }
    return nil
  }
}

extension ManifestCopy {
  /// The size of the largest manifest file that is read. A larger file is treated as unusable. The
  /// limit leaves room for one edit of the maximum size and as many bytes again for later edits.
  private static let bytesMax = 2 * Layout.editBytesMax

  /// Reads and decodes the manifest file `name`.
  package static func read(
    _ name: String, in directory: any StorageDirectory
  ) throws(StorageError) -> ManifestCopy {
    var cache: CachedScan?
    return try read(name, in: directory, cache: &cache)
  }

  /// The raw bytes of a copy and the result of decoding them.
  typealias CachedScan = (bytes: Bytes, scan: ManifestScan)

  /// Reads the manifest file `name`, reusing the scan in `cache` if the bytes are identical.
  ///
  /// The two copies are usually identical, so this avoids replaying the edits twice.
  static func read(
    _ name: String, in directory: any StorageDirectory, cache: inout CachedScan?
  ) throws(StorageError) -> ManifestCopy {
    let contents: TolerantRead
    do {
      let file = try directory.open(name, .read)
      let size = try file.size()
      guard size <= bytesMax else {
        return .unusable(
          FormatError(.outOfRange, "manifest is too large (\(size) bytes, limit \(bytesMax))"))
      }
      contents = try file.readTolerantly(size, at: 0)
    } catch {
      if error.isNotFound { return .missing }
      guard error.isFileSpecific else { throw error }
      return .unreadable(ReadFailure(error))
    }
    var failure: ReadFailure?
    failure.record(contents)
    if failure == nil, let cache, cache.bytes == contents.bytes { return .usable(cache.scan) }
    do throws(FormatError) {
      var scan = try scan(contents.bytes)
      scan.failure = failure
      if failure == nil { cache = (contents.bytes, scan) }
      return .usable(scan)
    } catch {
      if error.code == .unsupported { return .unsupported(error) }
      return failure.map { .unreadable($0) } ?? .unusable(error)
    }
  }

  /// Replays the edits in `bytes`, stopping at the first invalid edit.
  ///
  /// - Throws: `FormatError` if the header is invalid, there is no valid first edit, or the header
  ///   or an edit has an unsupported format.
  package static func scan(_ bytes: Bytes) throws(FormatError) -> ManifestScan {
    let header = try ManifestHeader(decoding: bytes.span)
    var replay = ManifestReplay(group: header.group, incarnation: header.incarnation)
    var edits: [ManifestEdit] = []
    var previousChecksum = header.checksum
    var offset = Layout.manifestHeader
    var tail = ManifestScan.Tail.clean
    while offset < bytes.count {
      let rest = bytes[offset..<bytes.count]
      if rest[0..<min(Layout.sector, rest.count)].span.isZero, rest.span.isZero { break }
      do throws(FormatError) {
        let next = try ManifestEdit.decode(rest.span)
        guard next.edit.number == header.firstEditNumber + UInt64(edits.count),
          next.previousChecksum == previousChecksum
        else {
          throw FormatError(
            .inconsistent, "edit \(next.edit.number) is not chained to the previous edit")
        }
        do throws(FormatError) {
          try replay.apply(next.edit)
        } catch {
          // Undo the partially applied edit by replaying the earlier edits. The scan stops here, so
          // this happens at most once.
          replay = ManifestReplay(group: header.group, incarnation: header.incarnation)
          for edit in edits { try replay.apply(edit) }
          throw error
        }
        edits.append(next.edit)
        previousChecksum = next.checksum
        offset += min(next.extent, rest.count)
      } catch {
        if error.code == .unsupported { throw error }
        tail = .corrupt(
          FormatError(error.code, error.message, at: offset + error.offset))
        break
      }
    }
    guard let last = edits.last else {
      if case .corrupt(let error) = tail { throw error }
      throw FormatError(.truncated, "manifest contains no edits", at: Layout.manifestHeader)
    }
    return ManifestScan(
      lastEditNumber: last.number, state: replay.state, tail: tail, end: offset, edits: edits,
      fileBytes: bytes.count,
      isWritable: header.features.access(major: header.major) == .readWrite)
  }
}

/// The result of reading one of the two vote files, which store the hard state.
package enum VoteCopy: Hashable, Sendable {
  case missing
  case unusable(FormatError)
  /// An I/O error prevented reading the file.
  case unreadable(ReadFailure)
  case unsupported(FormatError)
  case usable(VoteFile)

  /// The read errors in this copy, if any.
  package var failure: ReadFailure? {
    if case .unreadable(let failure) = self { return failure }
    return nil
  }

  package var file: VoteFile? {
    if case .usable(let file) = self { return file }
    return nil
  }

  /// Reads and decodes the vote file `name`.
  package static func read(
    _ name: String, in directory: any StorageDirectory
  ) throws(StorageError) -> VoteCopy {
    let contents: TolerantRead
    do {
      let file = try directory.open(name, .read)
      // Read one extra byte to detect an oversized file.
      contents = try file.readTolerantly(Layout.voteFile + 1, at: 0)
    } catch {
      if error.isNotFound { return .missing }
      guard error.isFileSpecific else { throw error }
      return .unreadable(ReadFailure(error))
    }
    do throws(FormatError) {
      return .usable(try VoteFile(decoding: contents.bytes.span))
    } catch {
      if error.code == .unsupported { return .unsupported(error) }
      let failure = contents.error.map { ReadFailure($0, unreadable: contents.unreadable) }
      return failure.map { .unreadable($0) } ?? .unusable(error)
    }
  }
}
