import RESPCodec
import RESPKeyspace

/// The Sentinel events to which one connection has subscribed.
///
/// Clients also subscribe to events that are never published, so any name of that form is accepted.
/// Other names are errors, because an application that expects general pub/sub would wait forever.
/// The limits on the number and the length of the names also bound the work of matching patterns.
struct SentinelSubscriptions {
  typealias Event = (channel: String, message: String)

  private var channels: [[UInt8]] = []
  private var patterns: [[UInt8]] = []

  private static let countMax = 32
  private static let nameBytesMax = 64

  var isEmpty: Bool { channels.isEmpty && patterns.isEmpty }

  /// Checks a command of a connection that has subscriptions. It must not access keys, because such
  /// replies may be sent in parts, and an event must not come between the parts.
  func checkIsAllowed(_ name: [UInt8]) throws(CommandError) {
    let command = ServerCommand(rawValue: name.lowercasedString)
    guard command == nil || command == .raft || command == .multi else { return }
    let text = String(decoding: name.prefix(128), as: UTF8.self).lowercased()
    throw CommandError(
      "ERR Can't execute '\(text)': the connection is subscribed to Sentinel events; unsubscribe "
        + "or use another connection")
  }

  /// Handles `SUBSCRIBE` or `PSUBSCRIBE`. An error leaves the subscriptions unchanged.
  mutating func subscribe(_ command: ServerCommand, to names: [[UInt8]]) throws(CommandError)
    -> Reply
  {
    let isPattern = command == .psubscribe
    var (updated, confirmations) = (self, [[Reply]]())
    for name in names {
      guard Self.mayNameEvent(name, isPattern: isPattern) else {
        throw CommandError(
          "ERR pub/sub is supported only for Sentinel events, such as +switch-master, and patterns "
            + "for them of up to \(Self.nameBytesMax) bytes; use a stream instead")
      }
      if !updated[isPattern].contains(name) { updated[isPattern].append(name) }
      guard updated.count <= Self.countMax else {
        throw CommandError("ERR too many subscriptions (limit \(Self.countMax))")
      }
      confirmations.append(updated.confirmation(command, .bulk(name)))
    }
    self = updated
    return .pushes(confirmations)
  }

  /// Handles `UNSUBSCRIBE` or `PUNSUBSCRIBE`. Without names, it ends all subscriptions of the kind.
  mutating func unsubscribe(_ command: ServerCommand, from names: [[UInt8]]) -> Reply {
    let isPattern = command == .punsubscribe
    let confirmations = (names.isEmpty ? self[isPattern] : names).map { name in
      self[isPattern].removeAll { $0 == name }
      return confirmation(command, .bulk(name))
    }
    return .pushes(confirmations.isEmpty ? [confirmation(command, .null)] : confirmations)
  }

  /// Returns the messages that deliver an event to this connection.
  func messages(for event: Event) -> [[Reply]] {
    let channel = Array(event.channel.utf8)
    let body = [Reply.bulk(channel), .bulk(event.message)]
    let direct = channels.contains(channel) ? [[Reply.bulk("message")] + body] : []
    let matching = patterns.filter { channel.matches(glob: $0) }
    return direct + matching.map { [.bulk("pmessage"), .bulk($0)] + body }
  }

  /// Event names begin with a sign. node-redis omits it from `switch-master`.
  private static func mayNameEvent(_ name: [UInt8], isPattern: Bool) -> Bool {
    guard let first = name.first, name.count <= nameBytesMax else { return false }
    return (isPattern ? "+-*?[\\" : "+-").utf8.contains(first)
      || name.elementsEqual("switch-master".utf8)
  }

  private var count: Int { channels.count + patterns.count }

  private subscript(isPattern: Bool) -> [[UInt8]] {
    get { isPattern ? patterns : channels }
    set { if isPattern { patterns = newValue } else { channels = newValue } }
  }

  private func confirmation(_ command: ServerCommand, _ name: Reply) -> [Reply] {
    [.bulk(command.rawValue), name, .integer(Int64(count))]
  }
}
