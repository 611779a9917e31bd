// PayloadBatch: entries of one proposal that have no place in the log yet.
//
// What must always hold: they become one batch, whose checksum covers them all: after a crash the log has the
// whole proposal, or nothing of it.

import LogBuffers
import LogFormat
import LogStorage

struct PayloadBatch: Sendable {
  let payloads: [Bytes]
  let kind: EntryKind

  init(_ payloads: [Bytes], kind: EntryKind) {
    self.payloads = payloads
    self.kind = kind
  }

  /// The entries of a proposal that another node has passed on.
  init(_ batch: Batch) throws(FormatError) {
    self.init(try batch.entries().map(\.payload), kind: .data)
  }

  /// Bytes of the batch that will hold them, if it is not compressed.
  var bytes: Int {
    payloads.reduce(Layout.bodyHeader) { $0 + $1.count + Layout.tableRow }
  }

  /// The same, of entries that came in a batch.
  static func bytes(of batch: Batch) -> Int {
    Layout.bodyHeader + batch.header.rawBytes + batch.header.count * Layout.tableRow
  }

  /// Encodes them as they go to the disk and to every follower.
  func encoded(at first: LogIndex, term: Term, group: UID, _ compression: Compression) -> Batch {
    var builder = BatchBuilder(group: group, firstIndex: first, capacity: Layout.pages(bytes))
    for payload in payloads { builder.append(payload.span, kind: kind, term: term) }
    do throws(FormatError) {
      return try Batch(builder.finish(compression).body)
    } catch {
      preconditionFailure("a batch that was just built does not decode: \(error)")
    }
  }
}
