import LogBuffers
import LogFormat
import Logging
import NIOCore
import NIOEmbedded
import RESPKeyspace
import RESPServer
import RaftLog
import RaftLogTesting
import Synchronization
import Testing

/// Tests the work and the log entries that consumers and blocked readers cause, on a simulated node.
@Suite struct BlockedReadersTests {
  private let cluster: TestCluster<ReplicatedStateMachine<KeyspaceMachine>>
  private let service: ClientService
  private let world = SimulatedWorld(seed: 1)
  private let applied = AppliedBytes()

  private final class AppliedBytes: Sendable { let total = Atomic(0) }

  private static let record = "*1\r\n*2\r\n$3\r\n1-0\r\n*2\r\n$1\r\nf\r\n$1\r\nv\r\n"

  init() throws {
    cluster = try TestCluster(nodes: 1, seed: 1, in: world) { [applied] in
      var configuration = $0
      configuration.requestTimeout = .zero
      let codec = LogCodec<Bytes>(
        encode: { $0 },
        decodeInPlace: { payload in
          applied.total.add(payload.count, ordering: .relaxed)
          return payload
        })
      // A slice has room for two replies.
      return ReplicatedStateMachine(
        KeyspaceMachine(wakeSliceBytes: 8 << 10), codec: CommandCodec(command: codec, output: nil),
        configuration: configuration)
    }
    _ = try cluster.leader()
    service = ClientService(
      cluster[1], on: cluster.host(of: 1), ServerOptions(host: "", port: 0),
      logger: Logger(label: "silent") { _ in SwiftLogNoOpLogHandler() })
  }

  private func send(_ lines: [String]) throws -> EmbeddedChannel {
    let channel = EmbeddedChannel()
    try channel.pipeline.syncOperations.addHandler(service.makeHandler())
    try channel.connect(to: SocketAddress(unixDomainSocketPath: "client")).wait()
    try channel.writeInbound(ByteBuffer(string: lines.map { $0 + "\r\n" }.joined()))
    return channel
  }

  private func replies(_ channel: EmbeddedChannel) throws -> String {
    var text = ""
    while let chunk = try channel.readOutbound(as: ByteBuffer.self) {
      text += String(buffer: chunk)
    }
    return text
  }

  private func settle() { cluster.advance(by: .milliseconds(200)) }

  @discardableResult
  private func call(_ lines: [String]) throws -> String {
    let channel = try send(lines)
    settle()
    return try replies(channel)
  }

  /// Sends each line on its own connection.
  private func block(_ lines: [String]) throws -> [EmbeddedChannel] {
    defer { settle() }
    return try lines.map { try send([$0]) }
  }

  private func loggedBytes(during body: () throws -> Void) rethrows -> Int {
    let start = applied.total.load(ordering: .relaxed)
    try body()
    return applied.total.load(ordering: .relaxed) - start
  }

  private func reply(from key: String) -> String {
    "*1\r\n*2\r\n$\(key.count)\r\n\(key)\r\n" + Self.record
  }

  /// Creates 100 streams with the group `g`, and returns the arguments that read all of them.
  private func makeStreams(at id: String = ">") throws -> String {
    let keys = (100..<200).map { "s\($0)" }
    try call(keys.map { "XGROUP CREATE \($0) g 0 MKSTREAM" })
    return (["STREAMS"] + keys + keys.map { _ in id }).joined(separator: " ")
  }

  // MARK: Waking

  @Test func entriesAreAppliedDuringAWakeUpAndCannotTakeItsRecord() throws {
    let readers = try block(Array(repeating: "XREAD BLOCK 0 STREAMS s $", count: 300))
    let writer = try send(["XADD s 1 f v"])
    while try replies(writer).isEmpty { cluster.advance(by: .microseconds(100)) }
    try writer.writeInbound(ByteBuffer(string: "DEL s\r\n"))
    while try replies(writer).isEmpty { cluster.advance(by: .microseconds(100)) }
    #expect(try replies(readers.last!) == "", "the deletion should not wait for all readers")
    settle()
    #expect(try readers.map(replies).allSatisfy { $0 == reply(from: "s") })
  }

  @Test(arguments: ["XREAD BLOCK 0 STREAMS t 0", "XREADGROUP GROUP g c BLOCK 0 STREAMS t >"])
  func waitThatEndsBehindOtherWakeUpsGetsItsRecord(_ read: String) throws {
    try call(["XGROUP CREATE t g 0 MKSTREAM"])
    let crowd = try block(Array(repeating: "XREAD BLOCK 0 STREAMS s $", count: 300))
    let reader = try block([read])[0]
    let writer = try send(["XADD s 1 f v", "XADD t 1 f v"])
    while try replies(writer).isEmpty { cluster.advance(by: .microseconds(100)) }
    #expect(try replies(crowd.last!) == "" && replies(reader) == "")
    reader.pipeline.fireUserInboundEventTriggered(ChannelEvent.inputClosed)
    settle()
    #expect(try replies(reader) == reply(from: "t"))
  }

  /// Each slice costs hand-offs, so their number measures the steps.
  @Test func workForARecordIsProportionalToTheGroups() throws {
    let costs = try [10, 100].map { count in
      let key = "s\(count)"
      try call((0..<count).map { "XGROUP CREATE \(key) \($0) 0 MKSTREAM" })
      let consumers = try block(
        (0..<count).map { "XREADGROUP GROUP \($0) c BLOCK 0 STREAMS \(key) >" })
      let start = world.count(of: .handOff)
      try call(["XADD \(key) 1 f v"])
      #expect(try consumers.map(replies).allSatisfy { $0 == reply(from: key) })
      return world.count(of: .handOff) - start
    }
    #expect(costs[1] <= 10 * costs[0])
  }

  @Test func recordWakesOneConsumerOfAGroupAndNoReaderOfALaterID() throws {
    try call(["XGROUP CREATE s g 0 MKSTREAM"])
    let consumers = try block((0..<200).map { "XREADGROUP GROUP g \($0) BLOCK 0 STREAMS s >" })
    let readers = try block(Array(repeating: "XREAD BLOCK 0 STREAMS s 5", count: 200))
    _ = try consumers[0].finish()
    let bytes = try loggedBytes { try call(["XADD s 1 f v"]) }
    #expect(bytes < 200, "only one consumer should propose")
    #expect(try replies(consumers[1]) == reply(from: "s"))
    #expect(try (consumers[2...] + readers).map(replies).allSatisfy(\.isEmpty))
  }

  @Test func readerThatRepeatsAKeyGetsTheRecordOnce() throws {
    let reader = try block(["XREAD BLOCK 0 STREAMS s s s 5 $ $"])[0]
    try call(["XADD s 1 f v"])
    #expect(try replies(reader) == reply(from: "s"))
  }

  @Test(arguments: ["DEL s150", "FLUSHALL", "XGROUP DESTROY s150 g"])
  func removalOfAGroupReleasesAllOfItsConsumers(_ removal: String) throws {
    let streams = try makeStreams()
    let consumers = try block((0..<10).map { "XREADGROUP GROUP g \($0) BLOCK 0 \(streams)" })
    try call([removal])
    #expect(try consumers.map(replies).allSatisfy { $0.hasPrefix("-NOGROUP") })
  }

  @Test func eachReaderTimesOutAtItsOwnDeadline() throws {
    let readers = try block([9000, 300, 0, 700, 300].map { "XREAD BLOCK \($0) STREAMS s $" })
    for expected in [[1, 4], [], [3], []] {
      settle()
      #expect(try readers.indices.filter { try replies(readers[$0]) == "*-1\r\n" } == expected)
    }
  }

  // MARK: Log entries

  @Test func groupReadLogsOnlyTheStreamsThatDeliver() throws {
    let streams = try makeStreams()
    let read = "XREADGROUP GROUP g c \(streams)"
    var (empty, served) = ("", "")
    let idle = try loggedBytes { empty = try call([read]) }
    #expect(idle == 0 && empty == "*-1\r\n")
    let pipelined = try loggedBytes { served = try call(["XADD s150 1 f v", read]) }
    #expect(served == "$3\r\n1-0\r\n" + reply(from: "s150"))
    let consumer = try block(["XREADGROUP GROUP g c BLOCK 0 \(streams)"])[0]
    let woken = try loggedBytes { try call(["XADD s160 1 f v"]) }
    #expect(try replies(consumer) == reply(from: "s160"))
    #expect(pipelined < 200 && woken < 200)
  }

  @Test func narrowedReadOfPendingRecordsListsEveryStream() throws {
    let read = "XREADGROUP GROUP g c \(try makeStreams(at: "0"))"
    try call([read, "XADD s150 1 f v", "XREADGROUP GROUP g c STREAMS s150 >"])
    var narrowed = ""
    let bytes = try loggedBytes { narrowed = try call([read]) }
    #expect(bytes < 200 && narrowed.hasPrefix("*100\r\n") && narrowed.contains(Self.record))
    #expect(try call(["MULTI", read, "EXEC"]) == "+OK\r\n+QUEUED\r\n*1\r\n" + narrowed)
  }

  /// A null reply would be wrong, because at no time were all streams without a record.
  @Test func narrowedReadThatLosesItsRecordChecksTheOtherStreams() throws {
    let read = "XREADGROUP GROUP g c \(try makeStreams())"
    try call(["XADD s150 1 f v"])
    // The read sees the keyspace before the transaction, but is proposed after it.
    let rival = try send(["MULTI", "XADD s160 1 f v", "XDEL s150 1", "EXEC"])
    #expect(try call([read]) == reply(from: "s160"))
    #expect(try replies(rival).hasSuffix(":1\r\n"))
  }
}
