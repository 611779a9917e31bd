import LogFormat
import RESPCodec
import RESPKeyspace
import RaftLog
import RaftLogTesting
import RaftSimulation

/// A client of `StreamWorkload`. Each method performs one kind of request and checks the replies.
struct StreamClient {
  typealias Response = RedisServers.Response

  /// The number of choices in `run`.
  static let requestKinds = 24

  let cluster: StreamWorkload.Cluster
  var random: SplitMix64
  /// If set, `send` and `sendBlocking` use this node instead of a random one.
  var fixedNode: NodeID?

  var workload: StreamWorkload { cluster.workload }
  var servers: RedisServers { workload.servers }
  var oracle: RuntimeOracle { cluster.oracle }

  mutating func run() async throws {
    if workload.quiet.ids.count < 3 { try await append(to: workload.quiet) }
    if let squeeze = workload.squeeze, random.oneIn(8) { return try await drain(under: squeeze) }
    switch random.oneIn(3) ? workload.preferredRequest : random.next(below: Self.requestKinds) {
    case 0..<3: try await append(to: workload.jobs)
    case 3..<8: try await append(to: workload.capped)
    case 8..<10: try await remove()
    case 10..<13: try await read(random.pick(workload.streams))
    case 13..<18: try await work(in: random.pick(workload.groups))
    case 18: try await awaitAppend()
    case 19..<22: try await useLock(random.pick(workload.locks))
    default: await updateRegister()
    }
  }

  // MARK: Requests

  /// Sends a pipeline to a random node.
  mutating func send(_ commands: [[String]]) async -> [Response] {
    let node = fixedNode ?? cluster.randomNode(&random)
    oracle.note("to node \(node): \(commands.map { $0.prefix(9).map { $0.prefix(20) } })")
    let responses = await servers.request(commands, to: node).map(servers.classify)
    oracle.note("from node \(node): \(responses.map { $0.summary })")
    return responses
  }

  mutating func send(_ command: [String]) async -> Response { await send([command])[0] }

  /// Sends writes as a pipeline or as a transaction, with or without a session.
  mutating func write(_ commands: [[String]]) async throws -> [Response] {
    let (usesSession, isTransaction) = (random.oneIn(3), random.oneIn(3))
    guard usesSession || isTransaction else { return await send(commands) }
    guard usesSession else {
      return try await send([["MULTI"]] + commands + [["EXEC"]]).last!.split(into: commands.count)
    }
    if commands.count == 1, !isTransaction { return [try await retry { [$0 + commands[0]] }] }
    let response = try await retry { [["MULTI"], $0] + commands + [["EXEC"]] }
    return Array(try response.split(into: commands.count + 1).dropFirst())
  }

  /// Sends a request in a session to up to five nodes, and returns the result of its last command.
  ///
  /// - Parameter commands: Builds the request from `RAFT SESSION` with its ID and number.
  private mutating func retry(_ commands: ([String]) -> [[String]]) async throws -> Response {
    var session = workload.idleSessions.popLast()
    if session == nil, case .reply(let id) = await send(["RAFT", "SESSION"]) {
      session = (try id.number, 1)
    }
    guard let (id, number) = session else { return .rejected }
    var result = Response.rejected
    for _ in 0..<5 {
      if result == .unknown { oracle.count(.retry) }
      let attempt = await send(commands(["RAFT", "SESSION", "\(id)", "\(number)"])).last!
      if attempt != .rejected { result = attempt }
      // Sometimes ignore the reply, as if it had been lost, so that the session must repeat it.
      if case .reply = attempt, random.oneIn(4) { result = .unknown }
      if case .reply = result {
        workload.idleSessions.append((id, number + 1))
        break
      }
      await cluster.pause(&random)
    }
    return result
  }

  /// Sends a command that may block, with the server's timers running.
  mutating func sendBlocking(_ command: [String]) async -> Response {
    let node = fixedNode ?? cluster.randomNode(&random)
    oracle.note("to node \(node): \(command)")
    let response = await servers.withConnection(to: node) { [servers] connection in
      servers.classify(try await servers.request([command], on: connection)[0])
    }
    oracle.note("from node \(node): \((response ?? .rejected).summary)")
    return response ?? .rejected
  }

  // MARK: Producers

  /// Appends `count` records, by default up to four, and returns whether all were acknowledged.
  @discardableResult
  mutating func append(_ count: Int? = nil, to stream: StreamModel) async throws -> Bool {
    let isCapped = stream === workload.capped
    let sizes = isCapped ? [0, 30, 300, 3000, 9000] : [0, 0, 30, 30, 300, 3000]
    let numbers = (0..<(count ?? 1 + random.next(below: 4))).map { _ in
      stream.beginAppend(size: random.pick(sizes))
    }
    let trim = isCapped && random.oneIn(2) ? ["MAXLEN", limitLength(of: stream)] : []
    let began = oracle.tick()
    let responses = try await write(
      numbers.map { ["XADD", stream.key] + trim + ["*"] + stream.body(of: $0) })
    for (number, response) in zip(numbers, responses) {
      try stream.endAppend(of: number, began: began, response)
    }
    return !responses.contains(.rejected) && !responses.contains(.unknown)
  }

  private mutating func limitLength(of stream: StreamModel) -> String {
    let length = workload.cappedLength + random.next(below: 4)
    stream.limits.length = min(stream.limits.length, length)
    return "\(length)"
  }

  /// Trims a stream, deletes a record or changes the retention policy.
  private mutating func remove() async throws {
    let stream = random.oneIn(4) ? workload.jobs : workload.capped
    guard !stream.ids.isEmpty else { return }
    // The cleaner selects records on this lane. Delay it, so that it works with removed records.
    if let leader = cluster.lastLeader {
      cluster.nodes.host(of: leader).stall(.snapshots, until: oracle.world.now + 300_000_000)
    }
    var (command, removed): ([String], [StreamID]) = ([], [])
    switch random.next(below: stream === workload.jobs ? 2 : 5) {
    case 0:
      removed = [random.pick(Array(stream.ids.suffix(10)))]
      stream.limits.deleted.formUnion(removed)
      command = ["XDEL", stream.key, "\(removed[0])"]
    case 1:
      let id = random.pick(stream.ids)
      stream.limits.firstID = max(stream.limits.firstID, id)
      (command, removed) = (["XTRIM", stream.key, "MINID", "\(id)"], stream.ids.filter { $0 < id })
    case 2: command = ["XTRIM", stream.key, "MAXLEN", limitLength(of: stream)]
    default: command = changeRetention(of: stream)
    }
    guard case .reply(let reply) = try await write([command])[0] else { return }
    if reply != .ok { _ = try reply.number }
    for id in removed { stream.observeRemoval(of: id) }
  }

  private mutating func changeRetention(of stream: StreamModel) -> [String] {
    let prefix = ["XRETENTION", "SET", stream.key, "MKSTREAM"]
    switch random.next(below: 4) {
    case 0: return prefix + ["MAXLEN", limitLength(of: stream)]
    case 1:
      stream.limits.bytes = 20_000
      return prefix + ["MAXBYTES", "20000"]
    case 2:
      stream.limits.ageMilliseconds = 1000
      return prefix + ["MAXAGE", "1"]
    default: return ["XRETENTION", "RESET", stream.key]
    }
  }

  // MARK: Readers

  private mutating func read(_ stream: StreamModel) async throws {
    let (count, began) = (random.pick([1, 3, 1000]), oracle.tick())
    let id = random.pick(stream.ids.suffix(random.pick([1, 20])) + [.min])
    if random.oneIn(3) {
      let options = ["COUNT", "\(count)", "BLOCK", "\(1 + random.next(below: 200))"]
      let command = ["XREAD"] + options + ["STREAMS", stream.key, "\(id)"]
      guard case .reply(let reply) = await sendBlocking(command) else { return }
      let start = StreamID(id.milliseconds, id.sequence + 1)
      try stream.observeRange(reply.recordsOfOneStream, from: start, count: count, began: began)
    } else {
      let isReversed = random.oneIn(3)
      let range = [stream.key, "\(id)", isReversed ? "-" : "+", "COUNT", "\(count)"]
      guard case .reply(let reply) = await send([isReversed ? "XREVRANGE" : "XRANGE"] + range)
      else { return }
      try stream.observeRange(reply, from: id, count: count, isReversed: isReversed, began: began)
    }
  }

  /// Blocks up to three readers without a timeout, and then appends a record for each of them. If
  /// the server loses a wake-up, a request never completes.
  private mutating func awaitAppend() async throws {
    let (stream, group) = (workload.signals, random.oneIn(3) ? nil : "\(random.next())")
    var command = ["XREAD", "BLOCK", "0", "STREAMS", stream.key, "\(stream.ids.last ?? .min)"]
    if let group {
      guard await send(["XGROUP", "CREATE", stream.key, group, "$", "MKSTREAM"]) == .reply(.ok)
      else { return }
      let options = ["GROUP", group, "c", "COUNT", "1", "BLOCK", "0"]
      command = ["XREADGROUP"] + options + ["STREAMS", stream.key, ">"]
    }
    let first = cluster.randomNode(&random)
    let nodes = (0...random.next(below: 3)).map { _ in
      random.oneIn(3) ? cluster.randomNode(&random) : first
    }
    _ = try await block(command, on: nodes[...], thenAppend: nodes.count)
    if let group { _ = await send(["XGROUP", "DESTROY", stream.key, group]) }
  }

  /// Returns whether the appends were acknowledged, in which case the readers must be served.
  private mutating func block(
    _ command: [String], on nodes: ArraySlice<NodeID>, thenAppend count: Int
  ) async throws -> Bool {
    let (stream, began, servers) = (workload.signals, oracle.tick(), servers)
    guard let node = nodes.first else {
      await cluster.pause(&random)
      return try await append(count, to: stream)
    }
    oracle.note("to node \(node): \(command)")
    return await servers.withConnection(to: node) { connection in
      try connection.send(RedisConnection.encode(command))
      guard try await block(command, on: nodes.dropFirst(), thenAppend: count) else { return false }
      // A consumer that disconnects must pass its wake-up on to the others.
      guard !random.oneIn(5),
        case .reply(let reply) = servers.classify(try await servers.nextReply(on: connection))
      else { return true }
      if try stream.observe(reply.recordsOfOneStream, began: began).isEmpty {
        stream.fail("a reader without a timeout was released without a record")
      }
      oracle.count(.blockedReaderServed)
      return true
    } ?? false
  }

  // MARK: Consumer groups

  /// Obtains records in one of four ways, and acknowledges most of them.
  private mutating func work(in group: GroupModel) async throws {
    let (stream, consumer) = (group.stream, "c\(random.next(below: 3))")
    var ids: [StreamID] = []
    do {
      switch random.next(below: 8) {
      case 0..<3: ids = try await readNew(in: group, as: consumer) ?? []
      case 3: ids = try await readSeveral(with: group, as: consumer)
      case 4: ids = try await readHistory(in: group, as: consumer)
      case 5: _ = try await readPendingList(of: group)
      default: ids = try await claim(in: group, as: consumer)
      }
    } catch let error as UnexpectedReply where error.reply.isError("NOGROUP") {
      return try await create(group)
    }
    ids.removeAll { _ in random.oneIn(4) }
    guard !ids.isEmpty else { return }
    await cluster.pause(&random)
    for id in ids { group.beginAck(of: id) }
    let responses = try await write(ids.map { ["XACK", stream.key, group.name, "\($0)"] })
    for case (let id, .reply(let reply)) in zip(ids, responses) {
      group.endAck(of: id, count: try reply.number)
      oracle.count(.acknowledgement)
    }
  }

  /// Moves the memory limit close to the size of the keyspace, and lets several consumers on one
  /// node compete for the room that is left.
  private mutating func drain(under squeeze: MemorySqueeze) async throws {
    let (index, node) = (random.next(below: workload.groups.count), cluster.randomNode(&random))
    let group = workload.groups[index]
    squeeze.removeLimit()
    try await create(group)
    try await append(4, to: group.stream)
    // Deliveries may exceed the limit by an eighth.
    squeeze.setLimit(percent: random.pick([85, 90, 95, 99, 101, 120]), on: node)
    await withDiscardingTaskGroup { [cluster, oracle] tasks in
      for number in 0..<3 + random.next(below: 4) {
        tasks.addTask { [random = random.split()] in
          var client = StreamClient(cluster: cluster, random: random, fixedNode: node)
          do {
            try await client.compete(in: cluster.workload.groups[index], as: "c\(number % 3)")
          } catch {
            oracle.recordViolation("\(error)")
          }
        }
      }
    }
  }

  private mutating func compete(in group: GroupModel, as consumer: String) async throws {
    let isOverLimit = workload.squeeze!.isExceeded(on: fixedNode!)
    do {
      let ids = try await readNew(in: group, as: consumer, count: 1)
      if isOverLimit, ids?.isEmpty == false { oracle.count(.deliveryOverLimit) }
    } catch let error as UnexpectedReply where error.reply.isError("NOGROUP") {}
  }

  mutating func create(_ group: GroupModel) async throws {
    let response = await send(["XGROUP", "CREATE", group.stream.key, group.name, "0", "MKSTREAM"])
    guard case .reply(let reply) = response, reply != .ok, !reply.isError("BUSYGROUP") else {
      return
    }
    throw UnexpectedReply(reply: reply)
  }

  /// Returns the delivered records, or nil if the request failed.
  mutating func readNew(in group: GroupModel, as consumer: String, count: Int? = nil) async throws
    -> [StreamID]?
  {
    let (count, began) = (count ?? 1 + random.next(below: 4), oracle.tick())
    let prefix = ["XREADGROUP", "GROUP", group.name, consumer, "COUNT", "\(count)"]
    let suffix = ["STREAMS", group.stream.key, ">"]
    let blocks = random.oneIn(2)
    let response =
      blocks
      ? await sendBlocking(prefix + ["BLOCK", "\(1 + random.next(below: 200))"] + suffix)
      : try await write([prefix + suffix])[0]
    if response == .unknown { group.loseDelivery(count: count) }
    guard case .reply(let reply) = response else { return nil }
    // A session repeats the IDs of its reply, but the records may have been deleted since.
    let ids = try group.stream.observe(
      reply.recordsOfOneStream, began: began, allowsDeleted: !blocks)
    group.observeDelivery(ids, began: began)
    return ids
  }

  /// Reads all streams that have a group of the same name, with a command that is long enough to be
  /// narrowed. Returns the records that `group` has delivered.
  private mutating func readSeveral(with group: GroupModel, as consumer: String) async throws
    -> [StreamID]
  {
    let (groups, began) = (workload.groups.filter { $0.name == group.name }, oracle.tick())
    let repeats = 16
    let keys = groups.flatMap { Array(repeating: $0.stream.key, count: repeats) }
    let block = random.oneIn(2) ? ["BLOCK", "\(1 + random.next(below: 200))"] : []
    let response = await sendBlocking(
      ["XREADGROUP", "GROUP", group.name, consumer, "COUNT", "1"] + block + ["STREAMS"] + keys
        + keys.map { _ in ">" })
    if response == .unknown { for group in groups { group.loseDelivery(count: repeats) } }
    guard case .reply(let reply) = response, reply != .nullArray else { return [] }
    var delivered: [StreamID] = []
    for pair in try reply.elements {
      let parts = try pair.elements(count: 2)
      guard let source = try groups.first(where: { try $0.stream.key == parts[0].string }) else {
        throw UnexpectedReply(reply: reply)
      }
      let ids = try source.stream.observe(parts[1], began: began)
      source.observeDelivery(ids, began: began)
      if source === group { delivered += ids }
    }
    return delivered
  }

  private mutating func readHistory(in group: GroupModel, as consumer: String) async throws
    -> [StreamID]
  {
    let began = oracle.tick()
    let command = ["XREADGROUP", "GROUP", group.name, consumer, "STREAMS", group.stream.key, "0"]
    guard case .reply(let reply) = await send(command) else { return [] }
    let ids = try group.stream.observe(reply.recordsOfOneStream, began: began, allowsDeleted: true)
    group.observePending(ids, began: began)
    return ids
  }

  private mutating func claim(in group: GroupModel, as consumer: String) async throws -> [StreamID]
  {
    let (stream, idle, began) = (group.stream, random.pick(["0", "300"]), oracle.tick())
    let command = ["XAUTOCLAIM", stream.key, group.name, consumer, idle, "0", "COUNT", "4"]
    guard case .reply(let reply) = try await write([command])[0] else { return [] }
    let parts = try reply.elements(count: 3)
    let ids = try stream.observe(parts[1], began: began, allowsDeleted: true)
    let deleted = try parts[2].elements.map { try $0.streamID }
    group.observePending(ids + deleted, began: began)
    for id in deleted { stream.observeRemoval(of: id) }
    if !ids.isEmpty { oracle.count(.claim) }
    if !deleted.isEmpty { oracle.count(.claimOfDeletedRecord) }
    return ids
  }

  /// Checks the pending list, and returns whether the request succeeded.
  mutating func readPendingList(of group: GroupModel) async throws -> Bool {
    let (command, began) = (["XPENDING", group.stream.key, group.name], oracle.tick())
    guard case .reply(let reply) = await send(command + ["-", "+", "100000"]) else { return false }
    let ids = try reply.elements.map { try $0.elements(count: 4)[0].streamID }
    group.observePendingList(ids, began: began)
    return true
  }

  // MARK: Locks and registers

  /// Reads a lock or tries to acquire it. Half of the holders leave the lock to expire.
  private mutating func useLock(_ lock: LockModel) async throws {
    guard !random.oneIn(3) else { return _ = try await read(lock) }
    guard let token = try await acquire(lock), random.oneIn(2) else { return }
    await cluster.pause(&random)
    lock.beginRelease(of: token)
    let began = oracle.tick()
    guard case .reply(let reply) = try await write([["DELIFEQ", lock.key, "\(token)"]])[0] else {
      return
    }
    if try reply.number == 1 { lock.observe(token, began: began) }
    lock.observeEnd(of: token, began: began)
  }

  /// Returns the token if the client has acquired the lock.
  mutating func acquire(_ lock: LockModel) async throws -> Int? {
    let ttl = random.pick([5, 100, 300, 1000])
    let (token, began) = (lock.beginAcquire(ttlMilliseconds: ttl), oracle.tick())
    switch try await write([["SET", lock.key, "\(token)", "NX", "PX", "\(ttl)"]])[0] {
    case .reply(.ok):
      lock.observe(token, began: began)
      return token
    case .reply(.null), .rejected: lock.reject(token)
    case .reply(let reply): throw UnexpectedReply(reply: reply)
    case .unknown: break
    }
    return nil
  }

  /// Reads a lock, and returns whether it is known to be free.
  mutating func read(_ lock: LockModel) async throws -> Bool {
    let began = oracle.tick()
    guard case .reply(let reply) = await send(["GET", lock.key]) else { return false }
    lock.observe(reply == .null ? nil : try reply.number, began: began)
    return reply == .null
  }

  /// Performs a call on a register. Increments and exchanges use `WATCH`, so the history is
  /// linearizable only if every conflicting write aborts the transaction.
  private mutating func updateRegister() async {
    let (call, node) = (oracle.beginRandomCall(&random), cluster.randomNode(&random))
    let (key, servers) = ("\(call.key)", servers)
    let outcome = await servers.withConnection(to: node) { connection -> RuntimeOracle.Outcome in
      func request(_ commands: [String]...) async throws -> [Reply?] {
        try await servers.request(commands, on: connection)
      }
      switch call.input {
      case .increment, .exchange: break
      default: return servers.outcome(of: try await request(call.arguments)[0])
      }
      let replies = try await request(["WATCH", key], ["GET", key])
      guard replies[0] == .ok, case .completed(.value(let old)) = servers.outcome(of: replies[1])
      else { return .rejected }
      await cluster.pause(&random)
      var (new, output) = ((old ?? 0) + 1, old)
      if case .exchange(let value) = call.input { new = value } else { output = new }
      switch try await request(["MULTI"], ["SET", key, "\(new)"], ["EXEC"])[2] {
      case .array([.ok]): return .completed(.value(output))
      case .nullArray:
        oracle.count(.watchConflict)
        return .rejected
      case let reply: return servers.outcome(of: reply)
      }
    }
    oracle.end(call, outcome ?? .rejected)
  }
}

extension RedisServers.Response {
  /// Converts the result of `EXEC` into the results of its commands.
  fileprivate func split(into count: Int) throws -> [Self] {
    guard case .reply(let reply) = self else { return Array(repeating: self, count: count) }
    return try reply.elements(count: count).map(Self.reply)
  }

  /// A description for traces, with long strings shortened.
  fileprivate var summary: String {
    func describe(_ reply: Reply) -> String {
      switch reply {
      case .bulk(let bytes): String(decoding: bytes.prefix(20), as: UTF8.self)
      case .array(let elements): "[\(elements.map(describe).joined(separator: " "))]"
      default: "\(reply)"
      }
    }
    if case .reply(let reply) = self { return describe(reply) } else { return "\(self)" }
  }
}
