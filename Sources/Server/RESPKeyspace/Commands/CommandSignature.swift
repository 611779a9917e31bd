/// The arity, flags and key positions of a command, as reported by `COMMAND INFO`.
package struct CommandSignature: Hashable, Sendable {
  package var name: String
  /// The number of arguments, including the command name. A value of `-n` means at least `n`.
  package var arity: Int
  package var flags: [String]
  /// The index of the first key argument, or 0 if the command has no keys at fixed positions.
  package var firstKey = 0
  /// The index of the last key argument. A negative index counts from the end.
  package var lastKey = 0
  /// The distance between consecutive key arguments.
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

  /// The signatures of all keyspace commands.
  package static let all: [CommandSignature] = [
    .init("get", 2, "readonly fast", keys: (1, 1, 1)),
    .init("strlen", 2, "readonly fast", keys: (1, 1, 1)),
    .init("exists", -2, "readonly fast", keys: (1, -1, 1)),
    .init("mget", -2, "readonly fast", keys: (1, -1, 1)),
    .init("type", 2, "readonly fast", keys: (1, 1, 1)),
    .init("dbsize", 1, "readonly fast"),
    .init("keys", 2, "readonly"),
    .init("scan", -2, "readonly"),
    .init("ttl", 2, "readonly fast", keys: (1, 1, 1)),
    .init("pttl", 2, "readonly fast", keys: (1, 1, 1)),
    .init("expiretime", 2, "readonly fast", keys: (1, 1, 1)),
    .init("pexpiretime", 2, "readonly fast", keys: (1, 1, 1)),
    .init("expire", -3, "write fast", keys: (1, 1, 1)),
    .init("pexpire", -3, "write fast", keys: (1, 1, 1)),
    .init("expireat", -3, "write fast", keys: (1, 1, 1)),
    .init("pexpireat", -3, "write fast", keys: (1, 1, 1)),
    .init("persist", 2, "write fast", keys: (1, 1, 1)),
    .init("setex", 4, "write denyoom", keys: (1, 1, 1)),
    .init("psetex", 4, "write denyoom", keys: (1, 1, 1)),
    .init("getex", -2, "write fast", keys: (1, 1, 1)),
    .init("getdel", 2, "write fast", keys: (1, 1, 1)),
    .init("delifeq", 3, "write fast", keys: (1, 1, 1)),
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
    .init("xdel", -3, "write fast", keys: (1, 1, 1)),
    .init("xsetid", -3, "write denyoom fast", keys: (1, 1, 1)),
    .init("xreadgroup", -7, "write blocking movablekeys"),
    .init("xack", -4, "write fast", keys: (1, 1, 1)),
    .init("xpending", -3, "readonly", keys: (1, 1, 1)),
    .init("xclaim", -6, "write fast", keys: (1, 1, 1)),
    .init("xautoclaim", -6, "write fast", keys: (1, 1, 1)),
    .init("xgroup", -2, ""),
    .init("xinfo", -2, ""),
    .init("xretention", -2, ""),
  ]

  private static let byName = Dictionary(uniqueKeysWithValues: all.map { ($0.name, $0) })

  /// Returns the signature of the keyspace command with the lowercase `name`, if any.
  package static func named(_ name: String) -> CommandSignature? { byName[name] }
}
