import LogBuffers
package import LogFormat
package import LogIO

/// The result of reading a segment that is listed in the manifest.
package struct SegmentEvidence: Sendable {
  package var record: SegmentRecord
  /// The file size, or `nil` if the file is missing.
  package var fileBytes: Int?
  package var header: HeaderFacts = .valid
  package var headerDetail = ""
  /// Whether the header consists of zeros or is missing from the file.
  var isHeaderErased = false
  /// The footer of a sealed segment, if it matches the manifest. At `ScanDepth.recovery`, the
  /// footer's batch index is not loaded.
  package var footer: SegmentFooter?
  package var footerDetail = ""
  /// The segment's frames, or `nil` if they were not scanned.
  package var scan: SegmentScan?
  /// The part of `scan` that recovery retains. Truncations in the discarded tail are not applied.
  package internal(set) var retainedScan: SegmentScan?
  /// Whether this is the last segment, which receives appends.
  package var isActive: Bool
  /// Whether the header uses a newer feature that this version can read but not write.
  package var isReadOnly = false
  /// A failure to open the file or to read its header or footer. Read errors in frames are recorded
  /// in `scan`.
  package var failure: ReadFailure?

  /// Whether the file exists but cannot be read at all.
  package var isUnopenable: Bool { failure?.affectsEntireFile == true }
}

extension SegmentEvidence {
  /// Whether the segment was scanned and has no readable entries.
  package var isEmpty: Bool { scan?.readableBatches.isEmpty ?? false }
}

extension SegmentEvidence {
  /// Returns the decision table's inputs for a break in this segment.
  func facts(of segmentBreak: SegmentBreak, _ shutdown: BreakFacts.Shutdown) -> BreakFacts {
    let durableOrdinal = max(record.durableThrough, scan?.durableOrdinal ?? 0)
    return BreakFacts(
      shape: segmentBreak.shape, later: segmentBreak.later,
      durableOrdinal: segmentBreak.ordinal <= durableOrdinal ? .atOrBelow : .above,
      segment: isActive ? .active : .ended, shutdown: shutdown,
      mayHaveUnreadableProof: scan?.mayHaveUnreadableProof(for: segmentBreak) == true)
  }

  /// Returns the break from which recovery would discard the rest of an active segment.
  func discardPoint(_ shutdown: BreakFacts.Shutdown) -> SegmentBreak? {
    guard isActive else { return nil }
    return scan?.breaks.first {
      $0.shape != .zeros && !Verdict.decide(.segmentBreak(facts(of: $0, shutdown))).preventsOpen
    }
  }

  /// Sets `retainedScan` by excluding the tail that recovery would discard.
  mutating func computeRetainedScan(
    shutdown: BreakFacts.Shutdown, group: UID, in directory: any StorageDirectory
  ) throws(StorageError) {
    retainedScan = scan
    guard let scan, let discardPoint = discardPoint(shutdown) else { return }
    do {
      retainedScan = try scan.discardingTail(
        from: discardPoint, of: directory.open(record.fileName, .read))
    } catch {
      // A live writer removed the file after it was scanned.
      guard error.isNotFound else { throw error }
    }
  }

  /// Reads the header, and the footer and frames if `depth` or the segment's state requires them.
  mutating func load(
    _ file: any StorageFile, header expected: SegmentHeader, depth: ScanDepth
  ) throws(StorageError) {
    fileBytes = try file.size()
    let headerRead = try file.readTolerantly(Layout.segmentHeader, at: 0)
    failure.record(headerRead)
    checkHeader(headerRead.bytes, expected: expected)
    if header == .otherSegment {
      // If the first frame belongs to the expected segment, only the header was overwritten.
      let first = try file.readTolerantly(Layout.frameHeader, at: Layout.segmentHeader).bytes
      if (try? Frame(decoding: first.span, seed: expected.seed)) != nil { header = .corrupt }
    }
    guard header == .valid || header == .corrupt else { return }
    if isActive {
      scan = try SegmentScan.scan(file, header: expected, capacity: record.capacity)
    } else if let seal = record.seal, let end = record.end {
      try loadFooter(file, seal: seal, header: expected, batchIndex: depth != .recovery)
      if footer == nil || depth == .full {
        scan = try SegmentScan.scan(
          file, header: expected, limit: max(end.offset, footer?.offset ?? 0))
        compareDigest()
      }
    } else if let end = record.end, !record.hasDiscardedTail || depth == .full {
      scan = try SegmentScan.scan(file, header: expected, limit: end.offset)
    }
    // Ignore the edit numbers in a segment written by a peer. They refer to the peer's manifest.
    if record.origin != nil { scan?.manifestEdit = 0 }
  }

  mutating func checkHeader(_ bytes: Bytes, expected: SegmentHeader) {
    do throws(FormatError) {
      let actual = try SegmentHeader(decoding: bytes.span)
      if actual.group != expected.group {
        header = .otherGroup
        headerDetail = "header has group ID \(actual.group), expected \(expected.group)"
      } else if actual.checksum != expected.checksum {
        header = .otherSegment
        headerDetail = "header does not match the manifest"
      } else {
        isReadOnly = actual.isReadOnly
      }
    } catch {
      header = error.code == .unsupported ? .unsupportedFormat : .corrupt
      headerDetail = error.message
      isHeaderErased = bytes.span.isZero
    }
  }

  /// Rejects the footer if all frames are valid but their digest differs from the footer's.
  ///
  /// The digest covers padding too, so the check is skipped after any read error.
  mutating func compareDigest() {
    guard let stored = footer, let scan, scan.breaks.isEmpty, scan.end.offset == stored.offset,
      scan.failure == nil, scan.digest != stored.digest
    else { return }
    footer = nil
    footerDetail = "file digest does not match the footer"
  }

  /// Loads the footer if the file size and the footer's digest match the manifest.
  mutating func loadFooter(
    _ file: any StorageFile, seal: SegmentSeal, header: SegmentHeader, batchIndex: Bool
  ) throws(StorageError) {
    guard fileBytes == seal.size else {
      footerDetail = "file size is \(fileBytes ?? 0) bytes, but the manifest records \(seal.size)"
      return
    }
    do throws(FormatError) {
      footer = try SegmentFooter.read(
        file, size: seal.size, header: header, batchIndex: batchIndex, failure: &failure)
      if footer?.digest != seal.digest {
        footer = nil
        footerDetail = "footer digest does not match the manifest"
      }
    } catch {
      footerDetail = error.message
    }
  }
}

extension SegmentFooter {
  /// Reads the footer of a sealed segment of `size` bytes. If an I/O error prevents decoding the
  /// footer, the failure is thrown as a `FormatError`.
  package static func read(
    _ file: any StorageFile, size: Int, header: SegmentHeader, batchIndex: Bool = true
  ) throws(FormatError) -> SegmentFooter {
    var failure: ReadFailure?
    return try read(file, size: size, header: header, batchIndex: batchIndex, failure: &failure)
  }

  /// Reads the footer of a sealed segment of `size` bytes and adds any read errors to `failure`.
  ///
  /// If `batchIndex` is false, `batches` is left empty. Only the footer's trailer and first page
  /// are then read, unless the term runs extend past that page.
  static func read(
    _ file: any StorageFile, size: Int, header: SegmentHeader, batchIndex: Bool = true,
    failure: inout ReadFailure?
  ) throws(FormatError) -> SegmentFooter {
    do {
      guard size >= 16 else {
        throw FormatError(.truncated, "file is too short for a footer (\(size) bytes)")
      }
      let trailer = try file.readTolerantly(16, at: size - 16)
      failure.record(trailer)
      let offset = try SegmentFooter.offset(trailer: trailer.bytes.span)
      guard offset < size else {
        throw FormatError(.outOfRange, "footer offset is past the end of the file")
      }
      // The offset may be corrupt. Check it against the footer's own size before allocating a large
      // buffer.
      let firstPage = try file.readTolerantly(min(Layout.page, size - offset), at: offset)
      failure.record(firstPage)
      guard try SegmentFooter.size(prefix: firstPage.bytes.span, at: offset) == size - offset else {
        throw FormatError(.inconsistent, "footer does not end at the end of the file")
      }
      if !batchIndex, size - offset > Layout.page {
        do throws(FormatError) {
          return try SegmentFooter(
            decoding: firstPage.bytes.span, header: header, batchIndex: false)
        } catch {
          // If the term runs extend past the first page, read the entire footer below.
          guard error.code == .truncated else { throw error }
        }
      }
      guard size - offset > firstPage.bytes.count else {
        return try SegmentFooter(
          decoding: firstPage.bytes.span, header: header, batchIndex: batchIndex)
      }
      let fullRead = try file.readTolerantly(size - offset, at: offset)
      failure.record(fullRead)
      return try SegmentFooter(
        decoding: fullRead.bytes.span, header: header, batchIndex: batchIndex)
    } catch let error as FormatError {
      throw error
    } catch {
      throw FormatError(.truncated, "\(error)")
    }
  }
}
