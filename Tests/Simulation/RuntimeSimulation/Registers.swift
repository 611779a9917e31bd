import LogBuffers
import LogFormat
import RaftLog
import Synchronization

/// Integer registers in memory.
///
/// The command `KEY` increments a register, and `KEY VALUE` sets it. The output is the previous
/// value, where 0 denotes an empty register.
struct Registers: StateMachine, Codable, Sendable {
  static var codec: CommandCodec<[Int], Int> {
    let numbers = LogCodec<[Int]>(
      encode: { Bytes($0.map(String.init).joined(separator: " ")) },
      decode: { $0.text.split(separator: " ").map { Int($0)! } })
    return CommandCodec(
      command: numbers, output: LogCodec(encode: { Bytes("\($0)") }, decode: { Int($0.text)! }))
  }

  struct VersionViolation: Error { let problem: String }

  /// A node reads this when it is created; see `Programs`.
  @TaskLocal static var supportedVersion = 1

  private(set) var values: [Int: Int] = [:]
  /// Distinguishes the initial states. No command changes it, and it is 0 in an empty database.
  var origin = 0
  private(set) var version = 1
  /// The sum of the versions of all commands. It differs if replicas migrate at different indices.
  private(set) var versionSum = 0

  /// A quarter of the values need a higher version.
  static func requiredVersion(for command: [Int]) -> Int {
    command.count == 2 ? max(command[1] / 1000 % 8 - 4, 1) : 1
  }

  mutating func migrate(to next: Int) throws {
    guard next == version + 1 else { throw VersionViolation(problem: "\(version) to \(next)") }
    version = next
  }

  static func freesSpace(_ command: [Int]) -> Bool { command.count == 2 && command[1] == 0 }

  mutating func apply(_ command: [Int], context: CommandContext) throws -> Int {
    guard context.version == version, Self.requiredVersion(for: command) <= version else {
      throw VersionViolation(problem: "\(command) with \(context) in version \(version)")
    }
    versionSum += version
    let previous = values[command[0]] ?? 0
    values[command[0]] = command.count == 2 ? command[1] : previous + 1
    return previous
  }

  func digest() -> StateDigest {
    { [values, origin, versionSum] hasher in
      try hasher.combine(origin)
      try hasher.combine(versionSum)
      try hasher.combine(unordered: values) { hasher, register in
        try hasher.combine(register.key)
        try hasher.combine(register.value)
      }
    }
  }
}

/// `Registers` in a simulated database, whose transactions are atomic but not synced.
final class RegisterDatabase: PersistentStateMachine {
  private struct Contents: Codable {
    var registers = Registers()
    var checkpoint: [Int: [UInt8]] = [:]
    var isRestored = false

    enum CodingKeys: CodingKey { case registers, checkpoint }
  }

  /// The contents after each of the most recent transactions.
  private let versions: Mutex<[Contents]>
  private var contents: Contents { versions.withLock { $0.last! } }

  var registers: Registers { contents.registers }
  /// Whether the last transaction restored a snapshot.
  var isRestored: Bool { contents.isRestored }

  init(origin: Int) {
    var contents = Contents()
    contents.registers.origin = origin
    versions = Mutex([contents])
  }

  /// Undoes up to `count` transactions, as a power failure would.
  func rollBack(_ count: Int) { versions.withLock { $0.removeLast(min(count, $0.count - 1)) } }

  private func commit(_ contents: Contents, isRestored: Bool = false) {
    var contents = contents
    contents.isRestored = isRestored
    versions.withLock { $0 = $0.suffix(3) + [contents] }
  }

  static func freesSpace(_ command: [Int]) -> Bool { Registers.freesSpace(command) }

  static func requiredVersion(for command: [Int]) -> Int { Registers.requiredVersion(for: command) }
  static var supportedVersion: Int { Registers.supportedVersion }

  func migrate(to version: Int, checkpoint: Checkpoint) throws {
    var next = contents
    try next.registers.migrate(to: version)
    for row in try checkpoint.rows(replacing: next.checkpoint[0]) {
      next.checkpoint[row.id] = row.value.array
    }
    commit(next)
  }

  func lastCheckpoint() -> Checkpoint? {
    Checkpoint(rows: contents.checkpoint.map { Checkpoint.Row(id: $0, value: $1) })
  }

  func hasData() -> Bool { registers.origin != 0 || !registers.values.isEmpty }

  func apply(_ batch: CommandBatch<[Int], Int>) throws -> [Int] {
    var next = contents
    let outputs = try batch.map {
      try next.registers.apply($0.command, context: .init(index: $0.index, version: batch.version))
    }
    for row in try batch.checkpoint(outputs).rows(replacing: next.checkpoint[0]) {
      next.checkpoint[row.id] = row.value.array
    }
    commit(next)
    return outputs
  }

  func snapshot() -> StateCapture {
    { [contents] in try $0.write(LogCodec.json(Contents.self).encode(contents)) }
  }

  func digest() -> StateDigest { registers.digest() }

  func restore(from reader: inout StateReader) throws {
    commit(try LogCodec.json(Contents.self).decode(reader.readAll()), isRestored: true)
  }
}
