import LogBuffers
import LogFormat
import RESPKeyspace
import Raft
import RaftLogToolSupport
import RaftNode

/// The contents of an entry, as `dump` and `follow` print them.
enum DecodedPayload {
  case requests([DecodedRequest])
  /// Stream records that the log cleaner has copied.
  case relocation(CommittedRelocation)
  /// The end of all client sessions after a restore.
  case sessionReset
  case configuration(Configuration)
  /// A payload in a format that `walinspect` does not know, such as application data.
  case opaque
  /// A payload that is unreadable, or a transaction that is malformed or needs a newer version.
  case undecodable

  init(_ payload: Bytes, kind: EntryKind) {
    if kind == .configuration, let configuration = try? Configuration(decoding: payload.span) {
      self = .configuration(configuration)
      return
    }
    do {
      if kind == .data, let transaction = try Transaction(decoding: payload) {
        self = .requests(try transaction.requests.map(DecodedRequest.init))
      } else if kind == .data, let relocation = try CommittedRelocation(decoding: payload.span) {
        self = .relocation(relocation)
      } else if kind == .data, try SessionReset(decoding: payload) != nil {
        self = .sessionReset
      } else {
        self = .opaque
      }
    } catch {
      self = .undecodable
    }
  }

  /// Returns the text to append to the entry's line, with the contents on further indented lines.
  /// Returns `nil` if the payload was not decoded.
  func text(argumentBytesMax: Int = .max) -> String? {
    func indented(_ lines: [String]) -> String { lines.map { "\n    \($0)" }.joined() }
    switch self {
    case .requests(let requests):
      let lines = requests.flatMap { $0.lines(argumentBytesMax: argumentBytesMax) }
      return indented(requests.isEmpty ? ["advances the clock for expiry"] : lines)
    case .relocation(let relocation):
      return indented(
        relocation.streams.filter { !$0.moves.isEmpty }.map { key, moves in
          "relocates \(TextFormat.count(moves.count, "record", "records")) of "
            + "\(TextFormat.argument(key, bytesMax: argumentBytesMax)), "
            + "from entries \(moves[0].source.index) to \(moves[moves.count - 1].source.index)"
        })
    case .sessionReset: return indented(["ends all client sessions after a restore"])
    case .configuration(let configuration): return indented(configuration.lines)
    case .opaque, .undecodable: return nil
    }
  }

  func write(to json: inout JSONWriter) {
    switch self {
    case .requests(let requests):
      json.objects("requests", requests) { $1.write(to: &$0) }
    case .relocation(let relocation):
      json.objects("relocations", relocation.streams) { json, stream in
        json.field("key", TextFormat.escaped(stream.key))
        json.objects("records", stream.moves) { $0.field("fromIndex", $1.source.index) }
      }
    case .sessionReset: json.field("endsSessions", true)
    case .configuration(let configuration): configuration.write(to: &json)
    case .opaque, .undecodable: break
    }
  }
}
