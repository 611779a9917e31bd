// CommandSignature: what clients ask about a command before they send it: how many arguments it has, whether
// it writes, and which of them are keys.

/// As `COMMAND INFO` describes it.
package struct CommandSignature: Hashable, Sendable {
  package var name: String
  /// Arguments, the name among them; below 0 for so many or more.
  package var arity: Int
  package var flags: [String]
  /// Positions of the first key and of the last one, counted from the end below 0, and the distance between two;
  /// 0 where there are none.
  package var firstKey = 0
  package var lastKey = 0
  package var keyStep = 0

  package init(_ name: String, _ arity: Int, _ flags: String, keys: (Int, Int, Int) = (0, 0, 0)) {
    self.name = name
    self.arity = arity
    self.flags = flags.split(separator: " ").map(String.init)
    (firstKey, lastKey, keyStep) = keys
  }

  package func allows(_ count: Int) -> Bool { Self.allows(count, arity: arity) }

  static func allows(_ count: Int, arity: Int) -> Bool {
    arity < 0 ? count >= -arity : count == arity
  }

  /// Every command on keys.
  package static let all: [CommandSignature] = [
    .init("get", 2, "readonly fast", keys: (1, 1, 1)),
    .init("strlen", 2, "readonly fast", keys: (1, 1, 1)),
    .init("exists", -2, "readonly fast", keys: (1, -1, 1)),
    .init("mget", -2, "readonly fast", keys: (1, -1, 1)),
    .init("type", 2, "readonly fast", keys: (1, 1, 1)),
    .init("dbsize", 1, "readonly fast"),
    .init("set", -3, "write denyoom", keys: (1, 1, 1)),
    .init("getset", 3, "write denyoom fast", keys: (1, 1, 1)),
    .init("setnx", 3, "write denyoom fast", keys: (1, 1, 1)),
    .init("mset", -3, "write denyoom", keys: (1, -1, 2)),
    .init("del", -2, "write", keys: (1, -1, 1)),
    .init("unlink", -2, "write fast", keys: (1, -1, 1)),
    .init("incr", 2, "write denyoom fast", keys: (1, 1, 1)),
    .init("decr", 2, "write denyoom fast", keys: (1, 1, 1)),
    .init("incrby", 3, "write denyoom fast", keys: (1, 1, 1)),
    .init("decrby", 3, "write denyoom fast", keys: (1, 1, 1)),
    .init("append", 3, "write denyoom fast", keys: (1, 1, 1)),
    .init("flushall", -1, "write"),
    .init("flushdb", -1, "write"),
    .init("xadd", -5, "write denyoom fast", keys: (1, 1, 1)),
    .init("xtrim", -4, "write", keys: (1, 1, 1)),
    .init("xlen", 2, "readonly fast", keys: (1, 1, 1)),
    .init("xrange", -4, "readonly", keys: (1, 1, 1)),
    .init("xrevrange", -4, "readonly", keys: (1, 1, 1)),
    .init("xread", -4, "readonly blocking movablekeys"),
  ]

  private static let byName = Dictionary(uniqueKeysWithValues: all.map { ($0.name, $0) })

  /// - Parameter name: in small letters.
  package static func named(_ name: String) -> CommandSignature? { byName[name] }
}
