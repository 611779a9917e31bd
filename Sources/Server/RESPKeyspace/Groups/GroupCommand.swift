import RESPCodec

/// An `XGROUP` command, which creates, changes or removes a group or one of its consumers.
package struct GroupCommand: Hashable, Sendable {
  /// A position in a stream. The ID is `nil` for `$`, the stream's last ID.
  fileprivate struct Position: Hashable {
    var id: StreamID?
    var readCount: Int64?

    /// As in Redis, a group cannot have read more records than were appended.
    func resolved(in stream: RecordStream) -> (id: StreamID, readCount: Int64?) {
      (id ?? stream.lastID, readCount.map { min($0, stream.addedCount) })
    }
  }

  fileprivate enum Action: Hashable {
    case create(Position, createsStream: Bool)
    case setID(Position)
    case destroy
    case createConsumer(MemberName)
    case deleteConsumer(MemberName)
  }

  let key: [UInt8]
  fileprivate let group: MemberName
  fileprivate let action: Action

  package var isDeletion: Bool { if case .setID = action { false } else { !canGrow } }

  var canGrow: Bool {
    switch action {
    case .create, .createConsumer: true
    case .setID, .destroy, .deleteConsumer: false
    }
  }
}

extension Command {
  private static let groupHelp = help(
    "XGROUP", "CREATE <key> <group> <id|$> [MKSTREAM] [ENTRIESREAD <count>]",
    "CREATECONSUMER <key> <group> <consumer>", "DELCONSUMER <key> <group> <consumer>",
    "DESTROY <key> <group>", "SETID <key> <group> <id|$> [ENTRIESREAD <count>]")

  /// Parses the arguments of `XGROUP`.
  init(group arguments: inout Arguments) throws(CommandError) {
    let subcommand = arguments.next()
    let name = subcommand.lowercasedString
    switch (name, arguments.remaining) {
    case ("create", 3...), ("setid", 3...), ("destroy", 2), ("createconsumer", 3),
      ("delconsumer", 3):
      break
    case ("help", 0):
      self = Self.groupHelp
      return
    case ("create", _), ("setid", _), ("destroy", _), ("createconsumer", _), ("delconsumer", _),
      ("help", _):
      throw .arity("xgroup", subcommand: name)
    default: throw .unknownSubcommand(subcommand, of: "XGROUP")
    }
    let (key, group) = (arguments.next(), try arguments.nextMemberName())
    let action: GroupCommand.Action
    switch name {
    case "destroy": action = .destroy
    case "createconsumer": action = .createConsumer(try arguments.nextMemberName())
    case "delconsumer": action = .deleteConsumer(try arguments.nextMemberName())
    default:
      let (id, isCreate) = (arguments.next(), name == "create")
      let optionCount = arguments.remaining
      var (position, createsStream) = (GroupCommand.Position(), false)
      while !arguments.isAtEnd {
        if isCreate, arguments.consumeKeyword("MKSTREAM") {
          createsStream = true
        } else if arguments.consumeOption("ENTRIESREAD") {
          let count = try arguments.nextInteger()
          guard count >= -1 else {
            throw CommandError("ERR value for ENTRIESREAD must be positive or -1")
          }
          position.readCount = count < 0 ? nil : count
        } else {
          throw .subcommandSyntax(subcommand, of: "XGROUP")
        }
      }
      guard optionCount <= (isCreate ? 3 : 2) else {
        throw .subcommandSyntax(subcommand, of: "XGROUP")
      }
      if id != [UInt8(ascii: "$")] {
        position.id =
          isCreate
          ? try StreamID(id, defaultSequence: 0) : try StreamID(bound: id, defaultSequence: 0)
      }
      action = isCreate ? .create(position, createsStream: createsStream) : .setID(position)
    }
    self = .write(.group(GroupCommand(key: key, group: group, action: action)))
  }
}

extension Keyspace {
  mutating func apply(_ command: GroupCommand) throws(CommandError) -> Reply {
    let (key, name, now) = (command.key, command.group, clock)
    if try !hasStream(key) {
      guard case .create(_, createsStream: true) = command.action else {
        throw CommandError(
          "ERR The XGROUP subcommand requires the key to exist. Note that for CREATE you may want "
            + "to use the MKSTREAM option to create an empty stream automatically.")
      }
      createStream(key)
    }
    switch (command.action, try hasGroup(name, in: key)) {
    case (.create, true): throw .groupExists
    case (.create(let position, _), false):
      return try modifyStream(key, wakesReaders: false) { stream, _ in
        let (id, readCount) = position.resolved(in: stream)
        stream.setGroup(ConsumerGroup(lastID: id, readCount: readCount), named: name)
        return .ok
      }
    case (.destroy, _):
      changedStreams?.insert(key, group: name)
      return try modifyStream(key, wakesReaders: false) { stream, _ in
        .flag(stream.setGroup(nil, named: name))
      }
    case (_, false): throw .noGroup(name, in: key)
    case (.setID(let position), true):
      changedStreams?.insert(key, group: name)
      return try modifyGroup(name, in: key) { group, stream in
        let (id, readCount) = position.resolved(in: stream)
        group.move(to: id, readCount: readCount)
        return .ok
      }
    case (.createConsumer(let consumer), true):
      return try modifyGroup(name, in: key) { group, _ in
        let isNew = group.consumers[consumer] == nil
        if isNew { group.touchConsumer(consumer, at: now) }
        return .flag(isNew)
      }
    case (.deleteConsumer(let consumer), true):
      return try modifyGroup(name, in: key) { group, _ in .count(group.removeConsumer(consumer))
      }
    }
  }

  /// Applies `XACK`.
  mutating func acknowledge(_ ids: [StreamID], group name: MemberName, in key: [UInt8])
    throws(CommandError) -> Reply
  {
    guard try hasGroup(name, in: key) else { return .integer(0) }
    return try modifyGroup(name, in: key) { group, _ in
      .count(ids.count { group.acknowledge($0) })
    }
  }
}

extension Keyspace {
  /// Returns whether a command creates a group that exists.
  func isRedundant(_ command: GroupCommand) -> Bool {
    guard case .create = command.action else { return false }
    return (try? hasGroup(command.group, in: command.key)) == true
  }
}

extension CommandError {
  static let groupExists = CommandError("BUSYGROUP Consumer Group name already exists")
}
