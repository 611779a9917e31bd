import LogBuffers
import LogFormat
import SimulatedIO
import SimulatedStorage

/// A frame with a valid header. The simulator locates frames itself, so that its predictions do not
/// depend on the recovery code under test.
struct StoredFrame {
  let header: Frame
  /// The bytes of the frame in its file, including the padding.
  let extent: Range<Int>
  /// Each entry and the bytes that store its payload. Compressed entries share the same bytes.
  private(set) var entries: [(position: LogPosition, payload: Range<Int>)] = []
  /// The bytes that identify the entries: the frame header, the batch header and the entry table.
  private(set) var identity: [Range<Int>]
  private(set) var hasConfiguration = false

  /// Returns the frames in the contents of a segment file.
  static func all(in contents: [UInt8], salt: UInt64) -> [StoredFrame] {
    let (bytes, seed) = (Bytes(contents), FrameSeed(salt: salt))
    return stride(from: Layout.segmentHeader, through: bytes.count - Layout.page, by: Layout.page)
      .compactMap { StoredFrame(at: $0, in: bytes, seed: seed) }
  }

  private init?(at offset: Int, in bytes: Bytes, seed: FrameSeed) {
    let body = offset + Layout.frameHeader
    let headerBytes = bytes[offset..<body]
    guard let header = try? Frame(decoding: headerBytes.span, seed: seed),
      offset + header.extent <= bytes.count
    else { return nil }
    self.header = header
    extent = offset..<offset + header.extent
    identity = [offset..<body]
    guard let batch = try? Batch(bytes[body..<body + header.bodyBytes]) else { return }
    var next = body + Layout.bodyHeader
    let payloads = next..<next + batch.header.storedBytes
    identity += [body..<next, payloads.upperBound..<body + header.bodyBytes]
    guard let rows = try? batch.rows() else { return }
    hasConfiguration = rows.contains { $0.kind == .configuration }
    for (index, row) in zip(batch.header.indices, rows) {
      let payload = batch.header.codec == .none ? next..<next + row.length : payloads
      entries.append((LogPosition(term: row.term, index: index), payload))
      next += row.length
    }
    entries.removeFirst(header.skip)
  }

  /// Whether the frame has a batch whose header is invalid.
  var lacksBatchHeader: Bool { header.kind == .batch && identity.count == 1 }

  func entries(destroyedBy damage: DiskDamage) -> [LogPosition] {
    let losesIdentity = identity.contains(where: damage.affects)
    return entries.filter { losesIdentity || damage.affects($0.payload) }.map(\.position)
  }
}
