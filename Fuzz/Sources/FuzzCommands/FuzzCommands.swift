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
// - A keyspace restored from a snapshot has the same key count and encoded size as the original.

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
    var keyspace = Keyspace()
    switch kind {
    case 0:
      if (try? keyspace.restoreRecord(content.span)) != nil { checkSnapshotRoundTrip(keyspace) }
    case 2:
      guard let entry = try? CommittedTransaction(decoding: content.span) else { return }
      _ = keyspace.apply(entry).map(\.reply)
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
  var keyspace = Keyspace()
  for request in requests {
    let transaction = Transaction(
      time: 1000, requests: [.command(request), .exec([request, request])])
    let entry = transaction.encoded
    let committed = try? CommittedTransaction(decoding: entry.span)
    let command = try? Command(request)
    expect(
      committed?.commands == command.map { Array(repeating: $0, count: 3) },
      "command does not round-trip through a log entry")
    expect(
      (try? Transaction(decoding: entry)) == (command == nil ? nil : transaction),
      "arguments do not round-trip through a log entry")
    let replies = committed.map { keyspace.apply($0) }
    let reply = replies.map { Reply.array($0.map(\.reply)) } ?? Reply.null
    for version in [ProtocolVersion.resp2, .resp3] {
      var writer = ByteWriter(capacity: 64)
      reply.encode(to: &writer, version)
      var rest = writer.finish().array[...]
      expect(consumeReply(&rest) && rest.isEmpty, "reply is not valid RESP: \(reply)")
    }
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

private func checkSnapshotRoundTrip(_ keyspace: Keyspace) {
  var restored = Keyspace()
  keyspace.encode { chunk in
    expect((try? restored.restoreRecord(chunk.span)) != nil, "snapshot record failed to decode")
  }
  expect(restored.count == keyspace.count, "restored keyspace has a different key count")
  expect(
    encodedSize(of: restored) == encodedSize(of: keyspace),
    "restored keyspace has a different encoded size")
}

private func encodedSize(of keyspace: Keyspace) -> Int {
  var bytes = 0
  keyspace.encode { bytes += $0.count }
  return bytes
}

private enum CommandSamples {
  static func seeds() -> [SeedCorpus.Seed] {
    var keyspace = Keyspace()
    var seeds: [SeedCorpus.Seed] = []
    for (i, line) in lines.enumerated() {
      let arguments = line.split(separator: " ").map { Array($0.utf8) }
      let requests: [Request] = [.command(arguments), .exec([arguments, arguments]), .exec([])]
      let entry = Transaction(time: 9, requests: requests).encoded
      seeds.append(("entry-\(i)", [2] + entry.array))
      if let entry = try? CommittedTransaction(decoding: entry.span) { _ = keyspace.apply(entry) }
      seeds.append(("line-\(i)", [1] + Array((line + "\n").utf8)))
    }
    let all = "*2\r\n$3\r\nGET\r\n$1\r\na\r\n" + lines.joined(separator: "\r\n") + "\r\n"
    seeds.append(("all", [1] + Array(all.utf8)))
    keyspace.encode { seeds.append(("state", [0] + $0.array)) }
    return seeds
  }

  private static let lines = [
    "SET a 1 NX GET", "MSET a 1 b 2", "INCRBY a 5", "APPEND b xyz", "MGET a b c", "DEL a c",
    "XADD s MAXLEN ~ 5 LIMIT 1 1-1 f v", "XADD s NOMKSTREAM * f v g w", "XRANGE s (1 + COUNT 2",
    "XREVRANGE s + -", "XREAD COUNT 1 BLOCK 0 STREAMS s t 0 $", "XTRIM s MINID = 2", "FLUSHALL",
    "set \"a b\" 'c\\'d'",
  ]
}
