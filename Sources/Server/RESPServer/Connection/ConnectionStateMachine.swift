// ConnectionStateMachine: what a client has asked for, and what it is to be told: bytes in, bytes out, and in between what somebody has
// to do for it. It knows neither sockets nor nodes.
//
// What must always hold: one piece of work is under way at a time, and what arrives meanwhile gathers and becomes the next:
// that is what keeps the order, and makes a pipeline one entry of the log. A client that does not read is not listened to
// either, and none keeps the loop for long.

import NIOCore
import RESPCodec
import RESPKeyspace

struct ConnectionStateMachine: ~Copyable {
  /// What whoever works for the client has to know of it.
  struct Ticket {
    /// Which piece of work it is: only the one that is under way has an answer for the client.
    var number: UInt64
    var version: ProtocolVersion
    /// Queries are answered with what this node has.
    var isLocal: Bool
  }

  /// What is to be done next for the client.
  enum Step {
    case send(ByteBuffer)
    /// Requests are to be carried out; where there is a transaction, they are that.
    case run(RequestBatch, QueuedTransaction?, Ticket)
    /// Answers to what was carried out are to be looked up.
    case lookUp([PendingReply], Ticket)
    /// Entries of streams are to be waited for.
    case follow(StreamRead, Ticket)
    case ask(ServerRequest, Ticket)
    /// The server knows the answer, and gives it with `add` before it asks what is next.
    case tell(ClientSubcommand)
    /// Others have their turn first.
    case pause
    /// Nothing, until something arrives, is done, or was read.
    case wait
    /// Everything was said, and nothing follows.
    case end
  }

  /// What has to wait until the answers before it are taken.
  enum Rest {
    /// Queries, to be asked again.
    case requests(RequestBatch)
    /// The answers to requests that were carried out.
    case replies([PendingReply])

    var bytes: Int {
      switch self {
      case .requests(let batch): batch.bytes
      case .replies(let pending): pending.reduce(0) { $0 + $1.size }
      }
    }
  }

  private enum Work {
    /// The next request may be taken.
    case none
    case underWay(UInt64)
    /// Nothing more is answered.
    case over
  }

  private(set) var session: ClientState
  private var inbox = RequestInbox()
  private var outbox = Outbox()
  private let encoder: ReplyEncoder
  private var rest: Rest?
  private var work = Work.none
  private var lastNumber: UInt64 = 0
  /// Of the work that is under way.
  private var workBytes = 0
  /// Nothing more is heard: the client goes once it has its answers.
  private(set) var isLeaving = false
  /// So many so far.
  private(set) var requests: UInt64 = 0

  // This turn on the loop.
  private var takenCount = 0
  private var saidBytes = 0
  /// Nothing is there to be taken.
  private var isDry = false

  /// Requests that may wait for their turn.
  private static let waitingBytes = 1 << 20
  /// Before its password a client has little to say.
  private static let strangerBytes = 16 << 10
  private static let strangerArguments = 10
  /// What a client is told before others have their turn on the loop.
  private static let turnBytes = 1 << 20
  /// Requests that are taken before others have their turn on the loop.
  private static let requestsAtOnce = 256

  init(_ session: consuming ClientState, _ encoder: ReplyEncoder) {
    self.session = session
    self.encoder = encoder
    setLimits()
  }

  private mutating func setLimits() {
    let bytes = session.server.requestBytesMax
    if session.isAuthenticated {
      inbox.limit(requestBytes: bytes, arguments: bytes / 16)
    } else {
      inbox.limit(requestBytes: Self.strangerBytes, arguments: Self.strangerArguments)
    }
  }

  // MARK: What others see

  /// Everything that is kept for the client here; nil once it is over: that has an end soon.
  var heldBytes: Int? {
    isOver
      ? nil
      : inbox.heldBytes + outbox.heldBytes + workBytes + (session.transaction?.bytes ?? 0)
  }

  var waitingBytes: Int { inbox.waitingBytes }
  var isOver: Bool { if case .over = work { true } else { false } }

  /// - Parameter isWritable: the client makes room for answers.
  func wantsMore(isWritable: Bool) -> Bool {
    switch work {
    // It is read, and thrown away, until the client has closed its side.
    case .over: true
    // What is there may be the beginning of a long request, or have to wait for the next turn.
    case .none: isWritable && (isDry || inbox.waitingBytes < Self.waitingBytes)
    case .underWay: isWritable && inbox.waitingBytes < Self.waitingBytes
    }
  }

  // MARK: What happens

  /// The client says something.
  mutating func hear(_ bytes: ByteBuffer) {
    if !isLeaving { inbox.add(bytes) }
  }

  /// Answers the next request, or says something that nobody has asked for.
  mutating func add(_ reply: Reply) { add(OutboundReply(reply, session.version)) }

  private mutating func add(_ answer: consuming OutboundReply) {
    if session.hearsNext() { outbox.add(answer, encoder) }
  }

  func isUnderWay(_ number: UInt64) -> Bool {
    if case .underWay(number) = work { true } else { false }
  }

  /// A piece of work is done.
  ///
  /// - Returns: false if it is not the one that is under way: it is too late.
  mutating func finish(_ number: UInt64, _ answers: [OutboundReply], rest: Rest? = nil) -> Bool {
    guard isUnderWay(number) else { return false }
    work = .none
    self.rest = rest
    workBytes = rest?.bytes ?? 0
    for answer in answers { add(answer) }
    return true
  }

  mutating func finish(_ number: UInt64, _ reply: Reply) -> Bool {
    finish(number, [OutboundReply(reply, session.version)])
  }

  /// Takes back the memory of what was sent.
  mutating func reuse(_ sent: consuming ByteBuffer) { outbox.reuse(sent) }

  /// Answers what has arrived, and is over then.
  mutating func dismiss() { isLeaving = true }

  /// Takes nothing more, and is over behind the last answer.
  mutating func leave() {
    isLeaving = true
    inbox.clear()
  }

  /// The client is gone: nothing is kept for it.
  mutating func abandon() {
    work = .over
    workBytes = 0
    rest = nil
    inbox.clear()
    outbox.clear()
    session.transaction = nil
  }

  // MARK: What is next

  /// The client has its turn on the loop.
  mutating func beginTurn() { (takenCount, saidBytes, isDry) = (0, 0, false) }

  /// - Parameter isWritable: the client makes room for answers.
  mutating func next(isWritable: Bool) -> Step {
    while true {
      let mayTalk = isWritable && saidBytes < Self.turnBytes
      if mayTalk, let piece = outbox.next(all: false, encoder) { return send(piece) }
      let isSaid = mayTalk && outbox.isEmpty
      if isSaid, !isDry, takenCount < Self.requestsAtOnce, case .none = work {
        takenCount += 1
        if let step = take() { return step }
        continue
      }
      if mayTalk, let piece = outbox.next(all: true, encoder) { return send(piece) }
      if takenCount == Self.requestsAtOnce || saidBytes >= Self.turnBytes { return .pause }
      guard isLeaving, isSaid, isDry, case .none = work else { return .wait }
      work = .over
      return .end
    }
  }

  private mutating func send(_ piece: ByteBuffer) -> Step {
    saidBytes += piece.readableBytes
    return .send(piece)
  }

  private mutating func begin(bytes: Int) -> Ticket {
    lastNumber += 1
    work = .underWay(lastNumber)
    workBytes = bytes
    return Ticket(
      number: lastNumber, version: session.version, isLocal: session.readsLocally)
  }

  /// - Returns: nil where nobody else has to do anything, or nothing is there.
  private mutating func take() -> Step? {
    switch rest.take() {
    case .requests(let batch): return run(batch)
    case .replies(let pending): return .lookUp(pending, begin(bytes: workBytes))
    case nil: break
    }
    var batch = RequestBatch()
    while let item = inbox.next() {
      if case .request(let words) = item {
        let step = session.step(for: words)
        if case .keys(let isWrite) = step, batch.hasRoom(for: words) {
          batch.add(words, isWrite: isWrite)
          continue
        }
        if batch.isEmpty { return take(step, words) }
      } else if batch.isEmpty {
        return take(item)
      }
      inbox.putBack(item)
      break
    }
    isDry = batch.isEmpty
    requests += UInt64(batch.requests.count)
    return isDry ? nil : run(batch)
  }

  private mutating func run(_ batch: RequestBatch, _ transaction: QueuedTransaction? = nil) -> Step
  {
    .run(batch, transaction, begin(bytes: batch.bytes))
  }

  /// What is no request: nothing behind it can be understood.
  private mutating func take(_ fault: RequestInbox.Item) -> Step? {
    if case .fault(let error) = fault { add(.error("ERR Protocol error: \(error)")) }
    leave()
    return nil
  }

  /// Does what is no matter of keys alone.
  private mutating func take(_ step: ClientState.Step, _ words: [[UInt8]]) -> Step? {
    requests += 1
    if case .follow(let read) = step { return follow(read, words) }
    let wasAuthenticated = session.isAuthenticated
    let answer = session.answer(step, words)
    if session.isAuthenticated != wasAuthenticated { setLimits() }
    switch answer {
    case .reply(let reply): add(reply)
    case .exec(let transaction):
      var batch = RequestBatch()
      batch.add(transaction)
      return run(batch, transaction)
    case .ask(.clients(let question)): return .tell(question)
    case .ask(let question): return .ask(question, begin(bytes: 0))
    case .end(let last):
      if let last { add(last) }
      leave()
    }
    return nil
  }

  /// Waits until there is something behind what the client knows of some streams.
  private mutating func follow(_ read: StreamRead, _ words: [[UInt8]]) -> Step {
    guard !isLeaving else {
      // Nobody waits with a client that is on its way.
      var batch = RequestBatch()
      batch.add(words, isWrite: false)
      return run(batch)
    }
    // What is kept of each stream takes more than its name.
    return .follow(read, begin(bytes: words.bytes + words.count * 128))
  }
}
