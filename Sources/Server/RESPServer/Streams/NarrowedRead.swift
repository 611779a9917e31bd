import RESPCodec
import RESPKeyspace

/// A long `XREADGROUP` without the streams that had nothing for it, which keeps them out of the log.
///
/// The result is an ordinary command. A record that reaches an omitted stream before the command is
/// applied stays undelivered, for the next read.
final class NarrowedRead: Sendable {
  let batch: RequestBatch
  private let named: [StreamRead.Source]
  private let kept: [StreamRead.Source]

  /// The size up to which a command is proposed as it is.
  static let wholeBytesMax = 512

  /// Returns `nil` unless narrowing is worthwhile.
  ///
  /// - Parameters:
  ///   - request: Any poll.
  ///   - select: Returns the sources to keep, in their order.
  init?(_ request: StreamPoll.Request, keeping select: (StreamRead) -> [StreamRead.Source]) {
    guard request.batch.memoryBytes > Self.wholeBytesMax,
      case .write(.readGroup(let read)) = request.command,
      case .command(let arguments) = request.batch.requests[0]
    else { return nil }
    let kept = select(read)
    guard (1..<read.sources.count).contains(kept.count) else { return nil }
    // `complete` tells the results apart by key, so it cannot match a key that is read in both ways.
    let pendingKeys = Set(kept.filter { $0.position != .undelivered }.map(\.key))
    if kept.contains(where: { $0.position == .undelivered && pendingKeys.contains($0.key) }) {
      return nil
    }
    var narrowed = Array(arguments.dropLast(2 * read.sources.count)) + kept.map(\.key)
    for source in kept {
      let id = if case .after(let id) = source.position { id.description } else { ">" }
      narrowed.append(Array(id.utf8))
    }
    (batch, named, self.kept) = (RequestBatch([.command(narrowed)]), read.sources, kept)
  }

  /// Adds the omitted streams whose pending records were requested, which Redis lists as empty.
  func complete(_ reply: Reply) -> Reply {
    guard case .pairs(let pairs) = reply == .nullArray ? Reply.pairs([]) : reply else {
      return reply
    }
    var (kept, found, all) = (kept[...], pairs[...], [Reply.Pair]())
    for source in named {
      if kept.first == source {
        kept.removeFirst()
        if found.first?.key == .bulk(source.key) { all.append(found.removeFirst()) }
      } else if source.position != .undelivered {
        all.append(Reply.Pair(.bulk(source.key), .array([])))
      }
    }
    return all.isEmpty ? .nullArray : .pairs(all + found)
  }
}
