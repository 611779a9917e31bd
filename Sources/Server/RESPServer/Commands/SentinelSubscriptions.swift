import RESPCodec
import RESPKeyspace

/// The Sentinel events to which one connection has subscribed.
///
/// Only `+switch-master` is ever published. Clients subscribe to other events in the same command,
/// so those are accepted too. Any other channel is an error, because an application that expects
/// general pub/sub would wait forever.
struct SentinelSubscriptions {
  private var channels: [[UInt8]] = []
  /// Empty, or the pattern `*`.
  private var patterns: [[UInt8]] = []

  private static let channelsMax = 32
  private static let channelBytesMax = 64
  private static let switchMaster = Array("+switch-master".utf8)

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
      let isEvent = name.count <= Self.channelBytesMax && "+-".utf8.contains(name.first ?? 0)
      guard isPattern ? name.elementsEqual("*".utf8) : isEvent else {
        throw CommandError(
          "ERR pub/sub is supported only for Sentinel events, such as +switch-master, and the "
            + "pattern *; use a stream instead")
      }
      if !updated[isPattern].contains(name) { updated[isPattern].append(name) }
      guard updated.channels.count <= Self.channelsMax else {
        throw CommandError("ERR too many subscriptions (limit \(Self.channelsMax))")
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

  /// Returns the messages that deliver a `+switch-master` event to this connection.
  func messages(forSwitch event: String) -> Reply {
    let body = [Reply.bulk(Self.switchMaster), .bulk(event)]
    let direct = channels.contains(Self.switchMaster) ? [[Reply.bulk("message")] + body] : []
    return .pushes(direct + patterns.map { [.bulk("pmessage"), .bulk($0)] + body })
  }

  private subscript(isPattern: Bool) -> [[UInt8]] {
    get { isPattern ? patterns : channels }
    set { if isPattern { patterns = newValue } else { channels = newValue } }
  }

  private func confirmation(_ command: ServerCommand, _ name: Reply) -> [Reply] {
    [.bulk(command.rawValue), name, .integer(Int64(channels.count + patterns.count))]
  }
}
