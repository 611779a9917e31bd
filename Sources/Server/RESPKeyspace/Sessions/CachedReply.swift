import LogBuffers
import LogFormat
import RESPCodec

// A session's reply in a snapshot is a tag (u8) followed by a string, an integer or a list. RESP is
// not used, because each version of it merges some of the types.
private enum Tag: UInt8 {
  case simple, error, integer, bulk, null, nullArray, array, set, map, pairs, text, records
}

extension ByteWriter {
  mutating func cachedReply(_ reply: Reply) {
    func tag(_ tag: Tag, _ text: [UInt8]) {
      u8(tag.rawValue)
      byteString(text)
    }
    func tag(_ tag: Tag, items: [Reply]) {
      u8(tag.rawValue)
      list(items) { $0.cachedReply($1) }
    }
    switch reply {
    case .simple(let text): tag(.simple, Array(text.utf8))
    case .error(let text): tag(.error, Array(text.utf8))
    case .text(let text): tag(.text, Array(text.utf8))
    case .bulk(let bytes): tag(.bulk, bytes)
    case .integer(let value):
      u8(Tag.integer.rawValue)
      integer(value)
    case .null: u8(Tag.null.rawValue)
    case .nullArray: u8(Tag.nullArray.rawValue)
    case .array(let items): tag(.array, items: items)
    case .set(let items): tag(.set, items: items)
    case .map(let pairs): tag(.map, items: pairs.flatMap { [$0.key, $0.value] })
    case .pairs(let pairs): tag(.pairs, items: pairs.flatMap { [$0.key, $0.value] })
    case .deferred(let deferred):
      let records = deferred.elements as! RecordReferences
      tag(.records, records.source.key)
      u64(records.source.serial)
      u8(records.isSingleRecord ? 1 : 0)
      list(records.ids) { $0.streamID($1) }
    case .pushes: preconditionFailure("keyspace commands do not reply with pushes")
    }
  }
}

extension ByteReader {
  @_lifetime(self: copy self)
  mutating func cachedReply(depth: Int = 0) throws(FormatError) -> Reply {
    guard depth < 16, let tag = Tag(rawValue: try u8()) else {
      throw FormatError(.inconsistent, "invalid session reply", at: offset)
    }
    switch tag {
    case .simple: return .simple(String(decoding: try byteString(), as: UTF8.self))
    case .error: return .error(String(decoding: try byteString(), as: UTF8.self))
    case .text: return .text(String(decoding: try byteString(), as: UTF8.self))
    case .bulk: return .bulk(try byteString())
    case .integer: return .integer(try integer())
    case .null: return .null
    case .nullArray: return .nullArray
    case .array, .set, .map, .pairs:
      var items: [Reply] = []
      for _ in 0..<(try u32()) { items.append(try cachedReply(depth: depth + 1)) }
      guard tag == .map || tag == .pairs else { return tag == .set ? .set(items) : .array(items) }
      let pairs = (0..<items.count / 2).map { Reply.Pair(items[2 * $0], items[2 * $0 + 1]) }
      return tag == .map ? .map(pairs) : .pairs(pairs)
    case .records:
      let (source, isSingle) = ((try byteString(), try u64()), try u8() != 0)
      var ids: [StreamID] = []
      for _ in 0..<(try u32()) { ids.append(try streamID()) }
      let records = RecordReferences(source: source, isSingleRecord: isSingle, ids: ids)
      return .deferred(DeferredReply(records))
    }
  }
}
