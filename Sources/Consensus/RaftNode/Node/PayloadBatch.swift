import LogBuffers
import LogFormat
import LogStorage

/// The payloads of one proposal, before they are assigned an index and a term.
///
/// The payloads are encoded as one batch with one checksum. After a crash, the log therefore
/// contains either the entire proposal or none of it.
struct PayloadBatch: Sendable {
  let payloads: [Bytes]
  let kind: EntryKind
  /// Overrides the log's policy.
  var compression: Compression?

  init(_ payloads: [Bytes], kind: EntryKind) {
    self.payloads = payloads
    self.kind = kind
  }

  /// Extracts the payloads of a proposal that a follower has forwarded.
  init(_ batch: Batch) throws(FormatError) {
    let entries = try batch.entries()
    self.init(entries.map(\.payload), kind: entries[0].kind)
  }

  /// The uncompressed size of the encoded batch, in bytes.
  var bytes: Int {
    payloads.reduce(Layout.bodyHeader) { $0 + $1.count + Layout.tableRow }
  }

  /// Returns the uncompressed size of `batch`, in bytes.
  static func bytes(of batch: Batch) -> Int {
    Layout.bodyHeader + batch.header.rawBytes + batch.header.count * Layout.tableRow
  }

  /// Encodes the payloads as one batch of entries with this term and time, starting at index `first`.
  /// The same encoding is used on disk and on the network.
  func encoded(
    at first: LogIndex, term: Term, time: LogTime, group: UID, _ compression: Compression
  ) -> Batch {
    var builder = BatchBuilder(
      group: group, firstIndex: first, capacity: Layout.roundUpToPage(Layout.frameHeader + bytes))
    for payload in payloads { builder.append(payload.span, kind: kind, term: term, time: time) }
    do throws(FormatError) {
      return try Batch(builder.finish(self.compression ?? compression).takeBody())
    } catch {
      preconditionFailure("failed to decode a newly built batch: \(error)")
    }
  }
}
