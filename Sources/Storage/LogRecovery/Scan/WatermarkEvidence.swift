import LogBuffers
package import LogFormat
package import LogIO

/// The result of reading the watermark file.
package struct WatermarkEvidence: Sendable {
  /// The newest valid record, or `nil` if neither slot is valid.
  package private(set) var record: WatermarkRecord?
  /// The reason that the file must be rewritten, or `nil` if it is intact.
  package private(set) var fault: FormatError?
  package private(set) var failure: ReadFailure?

  /// The evidence for a directory without a watermark file.
  package static let missing = WatermarkEvidence(
    fault: FormatError(.truncated, "file is missing"))

  package static func read(in directory: any StorageDirectory) throws(StorageError) -> Self {
    let contents: TolerantRead
    do {
      // Read one extra byte to detect an oversized file.
      contents = try directory.open(WatermarkRecord.fileName, .read)
        .readTolerantly(WatermarkRecord.fileBytes + 1, at: 0)
    } catch {
      if error.isNotFound { return .missing }
      guard error.isFileSpecific else { throw error }
      return Self(
        fault: FormatError(.truncated, "file cannot be read"), failure: ReadFailure(error))
    }
    var evidence = Self()
    evidence.failure.record(contents)
    let size = contents.bytes.count
    if size != WatermarkRecord.fileBytes {
      evidence.fault = FormatError(
        .truncated, "file size is not \(WatermarkRecord.fileBytes) bytes")
    }
    for offset in [0, Layout.page] where offset < size {
      evidence.add(slot: contents.bytes[offset..<min(offset + Layout.page, size)], at: offset)
    }
    return evidence
  }

  private mutating func add(slot: Bytes, at offset: Int) {
    do throws(FormatError) {
      let decoded = try WatermarkRecord(decoding: slot.span)
      if decoded.generation >= record?.generation ?? 0 { record = decoded }
      guard slot[Layout.sector..<slot.count].span.isZero else {
        throw FormatError(.inconsistent, "unused bytes are not zero", at: Layout.sector)
      }
    } catch {
      fault = FormatError(error.code, error.message, at: offset + error.offset)
    }
  }

  /// Discards the record if it was written in another data directory.
  mutating func require(incarnation: UID) {
    guard let record, record.incarnation != incarnation else { return }
    self.record = nil
    fault = FormatError(.inconsistent, "file belongs to another data directory")
  }

  /// Returns the ordinal through which the record proves a segment durable, or 0 if the record
  /// describes another segment.
  func durableOrdinal(of segment: UID) -> UInt32 {
    guard let record, record.segment == segment else { return 0 }
    return record.ordinal
  }

  /// Returns the steps that replace the file if it is not intact. A valid record is preserved.
  func repairSteps(incarnation: UID) -> [DiskStep] {
    var checked = self
    checked.require(incarnation: incarnation)
    guard checked.fault != nil else { return [] }
    return RecoveryPlan.replaceWatermark(
      checked.record ?? WatermarkRecord(incarnation: incarnation))
  }
}
