import LogBuffers
import LogFormat
import RESPCodec
import RESPKeyspace
import Testing

/// A transaction with the time of its entry.
struct TimedTransaction {
  let time: UInt64
  let requests: [Request]

  var encoded: Bytes { Transaction(requests: requests).encoded }

  /// Encodes and decodes the transaction, as if it had passed through the log.
  func committed() throws -> CommittedTransaction {
    try #require(try CommittedTransaction(decoding: encoded.span))
  }
}

extension Keyspace {
  func replies(to requests: [Request], bytesMax: Int = .max) -> [Reply] {
    var replies: [Reply] = []
    execute(requests, bytesMax: bytesMax) { replies.append($0) }
    return replies
  }

  mutating func apply(
    _ transaction: TimedTransaction, isAwaited: Bool = true
  ) throws -> [PendingReply] {
    apply(
      try transaction.committed(), at: appliedIndex + 1,
      time: LogTime(milliseconds: transaction.time), isAwaited: isAwaited)
  }

  var snapshotRecords: [Bytes] {
    var records: [Bytes] = []
    encode { records.append($0) }
    return records
  }

  init(restoring records: [Bytes], into empty: Keyspace = Keyspace()) throws(FormatError) {
    var decoder = KeyspaceDecoder(into: empty)
    for record in records { try decoder.add(record.span) }
    self = try decoder.finish()
  }
}

extension Bytes {
  /// Every truncation of the bytes, and three changes of each byte.
  var corruptions: [Bytes] {
    var results: [Bytes] = []
    for i in 0..<count {
      results.append(self[0..<i])
      for mask in [0x01, 0x7F, 0xFF] as [UInt8] {
        var changed = array
        changed[i] ^= mask
        results.append(Bytes(changed))
      }
    }
    return results
  }
}

/// Runs inline commands against a keyspace and formats each reply as one line.
struct Shell {
  var keyspace = Keyspace()
  var time: UInt64 = 1000
  /// The payloads of the applied entries, which hold the stream records.
  var log: [LogIndex: Bytes] = [:]

  /// Runs `line` and returns its RESP2 reply, with each CRLF replaced by a space and trailing
  /// spaces removed. The line `@ 1500` sets the time instead.
  mutating func run(_ line: String) -> String {
    if line.hasPrefix("@ ") {
      time = UInt64(line.dropFirst(2))!
      return ""
    }
    let arguments = Self.arguments(line)
    do throws(CommandError) {
      _ = try Command(arguments)
    } catch {
      // The server rejects an invalid command before it reaches the log.
      return Self.text(error.reply)
    }
    return (try? apply([.command(arguments)])[0]) ?? "failed to apply"
  }

  /// Applies one entry, and returns its replies in the format of `run`.
  mutating func apply(_ requests: [Request]) throws -> [String] {
    let transaction = TimedTransaction(time: time, requests: requests)
    log[keyspace.appliedIndex + 1] = transaction.encoded
    return try keyspace.apply(transaction).map { Self.text(loadRecords(of: $0.reply)) }
  }

  mutating func exec(_ lines: [String], _ options: ExecOptions = ExecOptions()) throws -> String {
    try apply([.exec(lines.map(Self.arguments), options)])[0]
  }

  /// Returns the options of an `EXEC` that follows a `WATCH` at this point.
  func watch(_ key: String) -> ExecOptions {
    var options = ExecOptions()
    options.watches = [Watch(key: Array(key.utf8), version: keyspace.version)]
    return options
  }

  /// Returns the payloads of the entries that move the oldest records.
  /// With `mayCopy`, they are copies if those compress better.
  func planRelocation(bytesMax: Int, entryBytes: Int = .max, mayCopy: Bool = false) -> [Bytes] {
    (keyspace.planRelocation(bytesMax: bytesMax)?.split(bytesMax: entryBytes) ?? []).map { part in
      Relocation.payload(of: [part.content(storedBytes: mayCopy ? 0 : .max) { log[$0] ?? Bytes() }])
    }
  }

  /// Applies a relocation entry. Returns the number of records moved, or `nil` for another payload.
  @discardableResult
  mutating func relocate(_ payload: Bytes) throws -> Int? {
    guard let relocation = try CommittedRelocation(decoding: payload.span) else { return nil }
    log[keyspace.appliedIndex + 1] = payload
    return keyspace.apply(relocation, at: keyspace.appliedIndex + 1)
  }

  /// Deletes the entries that the keyspace does not retain.
  mutating func compactLog() {
    let first = keyspace.logUsage.firstIndex ?? .max
    log = log.filter { $0.key >= first }
  }

  /// Returns a shell with the same log and a keyspace that has passed through a snapshot.
  func restored() throws -> Shell {
    let restored = try Keyspace(restoring: keyspace.snapshotRecords, into: keyspace.makeEmpty())
    return Shell(keyspace: restored, time: time, log: log)
  }

  func body(at location: RecordLocation) -> Bytes {
    let (offset, size) = (Int(location.offset), Int(location.size))
    return log[location.index]![offset..<offset + size]
  }

  /// Replaces the record lists in a reply with the records in `log`.
  func loadRecords(of reply: Reply) -> Reply {
    func load(_ pair: Reply.Pair) -> Reply.Pair {
      Reply.Pair(pair.key, loadRecords(of: pair.value))
    }
    switch reply {
    case .array(let items): return .array(items.map(loadRecords))
    case .map(let pairs): return .map(pairs.map(load))
    case .pairs(let pairs): return .pairs(pairs.map(load))
    case .deferred(let part):
      let list = part.elements as! RecordList
      let records = IteratorSequence(list).map { id, location -> Reply in
        let fields = location.map { Self.fields(body(at: $0)) }
        return .array([.bulk(id.description), fields ?? .nullArray])
      }
      return list.isSingleRecord ? records[0] : .array(records)
    default: return reply
    }
  }

  private static func fields(_ body: Bytes) -> Reply {
    var reader = ByteReader(body.span)
    var fields: [Reply] = []
    while reader.remaining > 0 { fields.append(.bulk(try! reader.span(Int(reader.u32())).array)) }
    return .array(fields)
  }

  static func arguments(_ line: String) -> [[UInt8]] {
    // The parser limits the length of an inline command, so use it only for quotes.
    guard line.utf8.contains(where: "\"'".utf8.contains) else {
      return line.utf8.split(separator: UInt8(ascii: " ")).map(Array.init)
    }
    var parser = RequestParser()
    var consumed = 0
    let input = Array((line + "\n").utf8)
    let bytes = input.rawSpan
    guard let arguments = try? parser.next(in: bytes, consumed: &consumed) else {
      preconditionFailure("cannot parse command: \(line)")
    }
    return arguments
  }

  static func text(_ reply: Reply) -> String {
    var writer = ByteWriter(capacity: 64)
    reply.encode(to: &writer, .resp2)
    var text = writer.finish().text.replacing("\r\n", with: " ")
    while text.last == " " { text.removeLast() }
    return text
  }

  /// Runs a script in which each command is followed by a line of the form `-> expected reply`. It
  /// can also set the time, as in `run`.
  mutating func expect(_ script: String, sourceLocation: SourceLocation = #_sourceLocation) {
    var command = ""
    for line in script.split(separator: "\n") {
      guard line.hasPrefix("-> ") else {
        command = String(line)
        if line.hasPrefix("@ ") { _ = run(command) }
        continue
      }
      let reply = run(command)
      #expect(reply == line.dropFirst(3), "\(command)", sourceLocation: sourceLocation)
    }
  }
}

extension Relocation {
  /// Divides the records into entries.
  func split(bytesMax: Int) -> [Relocation] {
    var (steps, rest) = ([Relocation](), self)
    while rest.count > 0 {
      let parts = rest.split(after: rest.count(fitting: bytesMax))
      steps.append(parts.step)
      rest = parts.rest
    }
    return steps
  }
}
