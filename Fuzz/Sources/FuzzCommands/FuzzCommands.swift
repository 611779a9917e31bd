// Fuzzes the RESP request parser, the keyspace, and the encodings of transactions and snapshots.
//
// Input layout:
//
//   offset size
//        0    1  content type (0 = snapshot record, 2 = log entry, other = client requests)
//        1       encoded content
//
// Checked properties:
// - No input causes a crash.
// - The parser returns the same requests whether the bytes arrive at once or in small chunks.
// - Every reply is well-formed RESP.
// - Commands round-trip through a log entry.
// - The location of every record in a reply is within a log entry.
// - A relocation entry moves all the records for which it was planned.
// - A keyspace restored from a snapshot has the same key count, size and log usage as the original.

import FuzzSupport
import LogBuffers
import LogFormat
import RESPCodec
import RESPKeyspace

/// Writes the seed corpus and exits if `FUZZ_SEEDS` is set.
@c(LLVMFuzzerInitialize)
public func initialize(_: UnsafeMutableRawPointer?, _: UnsafeMutableRawPointer?) -> CInt {
  SeedCorpus.writeIfRequested(CommandSamples.seeds)
}

/// Runs one input and traps if a check fails.
@c(LLVMFuzzerTestOneInput)
public func testOneInput(_ data: UnsafeRawPointer?, _ size: Int) -> CInt {
  unsafe fuzz(data, size) { bytes in
    guard let kind = bytes.first else { return }
    let rest = Array(bytes.dropFirst())
    let content = Bytes(rest)
    switch kind {
    case 0: if let keyspace = restore([content]) { checkSnapshotRoundTrip(keyspace) }
    case 2:
      var keyspace = CommandSamples.state.keyspace
      let index = keyspace.appliedIndex + 1
      if let entry = try? CommittedTransaction(decoding: content.span) {
        _ = keyspace.apply(entry, at: index, time: LogTime(milliseconds: 5000)).map(\.reply)
      } else if let entry = try? CommittedRelocation(decoding: content.span) {
        keyspace.apply(entry, at: index)
      }
      checkSnapshotRoundTrip(keyspace)
    default: checkRequests(rest)
    }
  }
}

private func checkRequests(_ bytes: [UInt8]) {
  let requests = requests(in: bytes, chunkSize: max(bytes.count, 1))
  expect(
    requests == FuzzCommands.requests(in: bytes, chunkSize: 3),
    "parsing in chunks produced different requests")
  var (keyspace, log) = (Keyspace(extentBytes: 8192), [LogIndex: Bytes]())
  for request in requests {
    let index = keyspace.appliedIndex + 1
    let transaction = Transaction(requests: [.command(request), .exec([request, request])])
    let entry = transaction.encoded
    let committed = try? CommittedTransaction(decoding: entry.span)
    let command = try? Command(request)
    expect(
      committed?.commands == command.map { Array(repeating: $0, count: 3) },
      "command does not round-trip through a log entry")
    expect(
      (try? Transaction(decoding: entry)) == (command == nil ? nil : transaction),
      "arguments do not round-trip through a log entry")
    log[index] = entry
    let time = LogTime(milliseconds: 1000 * index)
    let replies = committed.map { keyspace.apply($0, at: index, time: time) } ?? []
    let reply = loadRecords(of: .array(replies.map(\.reply)), from: log)
    for version in [ProtocolVersion.resp2, .resp3] {
      var writer = ByteWriter(capacity: 64)
      reply.encode(to: &writer, version)
      var rest = writer.finish().array[...]
      expect(consumeReply(&rest) && rest.isEmpty, "reply is not valid RESP: \(reply)")
    }
  }
  if let payload = relocation(in: keyspace, log) {
    let index = keyspace.appliedIndex + 1
    let count = keyspace.planRelocation(bytesMax: .max)?.records.count
    let moved = (try? CommittedRelocation(decoding: payload.span)).map {
      keyspace.apply($0, at: index)
    }
    expect(moved == count, "relocation did not move all records")
  }
  checkSnapshotRoundTrip(keyspace)
}

/// Feeds `bytes` to a parser in chunks and returns the requests parsed before the first error.
private func requests(in bytes: [UInt8], chunkSize size: Int) -> [[[UInt8]]] {
  var parser = RequestParser()
  var parsed: [[[UInt8]]] = []
  var pending: [UInt8] = []
  for start in stride(from: 0, to: bytes.count, by: size) {
    pending += bytes[start..<min(start + size, bytes.count)]
    let buffer = Bytes(pending)
    var consumed = 0
    do throws(ProtocolError) {
      while let request = try parser.next(in: buffer.span, consumed: &consumed) {
        parsed.append(request)
      }
    } catch {
      return parsed
    }
    pending.removeFirst(consumed)
  }
  return parsed
}

/// Removes one reply from the start of `rest`. Returns `false` if it is malformed or incomplete.
private func consumeReply(_ rest: inout ArraySlice<UInt8>) -> Bool {
  guard let kind = rest.popFirst(), let end = rest.firstIndex(of: 0x0D),
    rest.dropFirst(end - rest.startIndex).starts(with: [0x0D, 0x0A])
  else { return false }
  let line = Array(rest[..<end])
  rest = rest[(end + 2)...]
  if "+-:_".utf8.contains(kind) { return !line.contains(0x0A) }
  guard let count = Int64(decimal: line), count >= -1 else { return false }
  if "$=".utf8.contains(kind) {
    guard count >= 0 else { return true }
    guard rest.dropFirst(Int(count)).starts(with: [0x0D, 0x0A]) else { return false }
    rest = rest.dropFirst(Int(count) + 2)
    return true
  }
  guard "*~%".utf8.contains(kind) else { return false }
  for _ in 0..<max(0, count * (kind == UInt8(ascii: "%") ? 2 : 1)) where !consumeReply(&rest) {
    return false
  }
  return true
}

/// Replaces each list of records with the records, which it reads from `log`.
private func loadRecords(of reply: Reply, from log: [LogIndex: Bytes]) -> Reply {
  func load(_ reply: Reply) -> Reply { loadRecords(of: reply, from: log) }
  switch reply {
  case .array(let items): return .array(items.map(load))
  case .map(let pairs): return .map(pairs.map { Reply.Pair($0.key, load($0.value)) })
  case .pairs(let pairs): return .pairs(pairs.map { Reply.Pair($0.key, load($0.value)) })
  case .deferred(let part):
    return .array(
      IteratorSequence(part.elements as! RecordList).map { _, location in
        location.map { .bulk(body(at: $0, in: log).array) } ?? .nullArray
      })
  default: return reply
  }
}

private func body(at location: RecordLocation, in log: [LogIndex: Bytes]) -> Bytes {
  let range = Int(location.offset)..<Int(location.offset) + Int(location.size)
  expect(range.upperBound <= log[location.index]?.count ?? 0, "record is not in the log")
  return log[location.index]![range]
}

/// Returns the payload of an entry that moves all records, or `nil` if there are none.
private func relocation(in keyspace: Keyspace, _ log: [LogIndex: Bytes]) -> Bytes? {
  keyspace.planRelocation(bytesMax: .max).map { plan in
    Relocation.payload(of: [plan.content(storedBytes: 0) { log[$0] ?? Bytes() }])
  }
}

private func restore(_ records: [Bytes]) -> Keyspace? {
  var decoder = KeyspaceDecoder()
  for record in records {
    guard (try? decoder.add(record.span)) != nil else { return nil }
  }
  return try? decoder.finish()
}

private func snapshot(of keyspace: Keyspace) -> [Bytes] {
  var records: [Bytes] = []
  keyspace.encode { records.append($0) }
  return records
}

private func checkSnapshotRoundTrip(_ keyspace: Keyspace) {
  let restored = restore(snapshot(of: keyspace))
  expect(restored?.count == keyspace.count, "restored keyspace has a different key count")
  expect(restored?.usedBytes == keyspace.usedBytes, "restored keyspace has a different size")
  expect(
    restored?.logUsage.extents.elementsEqual(keyspace.logUsage.extents) == true,
    "restored keyspace retains different parts of the log")
}

private enum CommandSamples {
  /// The keyspace after all sample commands, and its log.
  static let state = lines.reduce(into: (keyspace: Keyspace(), log: [LogIndex: Bytes]())) {
    let index = $0.keyspace.appliedIndex + 1
    let entry = Transaction(requests: [.command(arguments(of: $1))]).encoded
    guard let committed = try? CommittedTransaction(decoding: entry.span) else { return }
    $0.log[index] = entry
    _ = $0.keyspace.apply(committed, at: index, time: LogTime(milliseconds: 9))
  }

  private static func arguments(of line: String) -> [[UInt8]] {
    line.split(separator: " ").map { Array($0.utf8) }
  }

  static func seeds() -> [SeedCorpus.Seed] {
    var options = ExecOptions()
    options.watches = [Watch(key: Array("a".utf8), version: 100)]
    options.session = RequestNumber(session: 1, number: 2)
    var seeds: [SeedCorpus.Seed] = []
    for (i, line) in lines.enumerated() {
      let arguments = arguments(of: line)
      let requests: [Request] = [.command(arguments), .exec([arguments], options), .exec([])]
      let entry = Transaction(requests: requests).encoded
      seeds.append(("entry-\(i)", [2] + entry.array))
      seeds.append(("line-\(i)", [1] + Array((line + "\n").utf8)))
    }
    let all = "*2\r\n$3\r\nGET\r\n$1\r\na\r\n" + lines.joined(separator: "\r\n") + "\r\n"
    seeds.append(("all", [1] + Array(all.utf8)))
    for (i, record) in snapshot(of: state.keyspace).enumerated() {
      seeds.append(("state-\(i)", [0] + record.array))
    }
    seeds.append(("relocation", [2] + relocation(in: state.keyspace, state.log)!.array))
    return seeds
  }

  private static let lines = [
    "SET a 1 NX GET", "MSET a 1 b 2", "INCRBY a 5", "APPEND b xyz", "MGET a b c", "DEL a c",
    "XADD s MAXLEN ~ 5 LIMIT 1 1-1 f v", "XADD s NOMKSTREAM * f v g w", "XRANGE s (1 + COUNT 2",
    "XREVRANGE s + -", "XREAD COUNT 1 BLOCK 0 STREAMS s t 0 $", "XTRIM s MINID = 2", "FLUSHALL",
    "set \"a b\" 'c\\'d'", "SET a 1 PX 5000", "SET a 2 IFEQ 1 KEEPTTL", "GETEX a EXAT 90",
    "PEXPIRE a 70000 XX LT", "TTL a", "PERSIST a", "SETEX b 9 v", "GETDEL b", "DELIFEQ a 3",
    "SCAN 0 MATCH [^b-c]* COUNT 2 TYPE string", "KEYS \\a?*", "XADD s 1 f v", "XADD s 2-* f v",
    "XADD s 3 f v", "XGROUP CREATE s g 0 MKSTREAM ENTRIESREAD 0", "XGROUP CREATECONSUMER s g d",
    "RAFT SESSION", "RAFT SESSION 1 1 XREADGROUP GROUP g c COUNT 2 STREAMS s >", "XDEL s 2",
    "XREADGROUP GROUP g c NOACK STREAMS s 0", "XPENDING s g", "XPENDING s g IDLE 1 - + 9 c",
    "XCLAIM s g d 0 1 3 IDLE 5 RETRYCOUNT 2 FORCE LASTID 3", "XAUTOCLAIM s g c 1 0 COUNT 1 JUSTID",
    "XACK s g 3", "XGROUP SETID s g $", "XGROUP DELCONSUMER s g e", "XGROUP DESTROY s h",
    "XSETID s 9 ENTRIESADDED 7 MAXDELETEDID 2", "XINFO STREAM s", "XINFO STREAM s FULL COUNT 2",
    "XINFO GROUPS s", "XINFO CONSUMERS s g", "XRETENTION SET s MAXAGE 30 MAXBYTES 99",
    "XRETENTION SETDEFAULT MAXLEN 9 MINID 1", "XRETENTION GET s",
  ]
}
