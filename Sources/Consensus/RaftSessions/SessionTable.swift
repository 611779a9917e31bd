// SessionTable: which requests of each client were carried out, and what the last one was answered (Raft section 8,
// dissertation 6.3).
//
// What must always hold: what is in it depends on the calls and their order alone, so that every node has the same; a
// request that was carried out never is again; whose session is gone is told so, for nobody knows any more.

internal import HashTreeCollections
package import LogBuffers
package import LogFormat

/// Part of a state machine's state. A client that does not know what became of a request sends it again, with the number that
/// it had, and gets the same answer.
///
///     switch sessions.standing(of: number, in: session) {
///     case .new: sessions.finish(number, in: session, with: answer)
///     ...
///
/// It is a value: a copy costs nothing, and stays as it is.
package struct SessionTable<Answer: Sendable>: Sendable {
  private struct Session: Sendable {
    /// The last request that was carried out; 0 for none.
    var number: UInt64
    var answer: Answer?
    /// When that was, counted in requests of all sessions.
    var used: UInt64
  }

  /// What there is to say to a request.
  package enum RequestStatus {
    /// It is to be carried out.
    case new
    /// It was, and this was its answer.
    case done(Answer)
    /// It may have been: others have followed it, up to this one, and its answer is not kept.
    case passed(by: UInt64)
    /// There is no such session, or none any more: it may have been carried out.
    case expired
  }

  private var sessions: TreeDictionary<UInt64, Session> = [:]
  private var last: UInt64 = 0
  private var uses: UInt64 = 0

  /// Of more sessions those go that were not used for longest.
  package static var countMax: Int { 16_384 }
  private static var partBytes: Int { 64 << 10 }

  package init() {}

  package var count: Int { sessions.count }

  /// Begins a session.
  ///
  /// - Returns: its name: no other one has it, before or after.
  package mutating func open() -> UInt64 {
    last += 1
    uses += 1
    sessions[last] = Session(number: 0, answer: nil, used: uses)
    if count > Self.countMax { expire(Self.countMax / 8) }
    return last
  }

  /// A few go together, or each new one would look at all.
  private mutating func expire(_ count: Int) {
    let uses = sessions.values.map(\.used).sorted()
    sessions = sessions.filter { $0.value.used > uses[count - 1] }
  }

  /// What there is to say to a request. Numbers rise, and a client waits for the answer to one before it sends the next.
  package func standing(of number: UInt64, in session: UInt64) -> RequestStatus {
    guard let session = sessions[session] else { return .expired }
    if number > session.number { return .new }
    if number == session.number, let answer = session.answer { return .done(answer) }
    return .passed(by: session.number)
  }

  /// A request of which `standing` has said that it is new was carried out.
  package mutating func finish(_ number: UInt64, in session: UInt64, with answer: Answer) {
    precondition(sessions[session] != nil, "a request of a session that is not there")
    uses += 1
    sessions[session] = Session(number: number, answer: answer, used: uses)
  }
}

extension SessionTable {
  /// Gives all of it away, in parts of about 64 KiB.
  ///
  /// - Parameters:
  ///   - encode: an answer as bytes.
  ///   - take: is given a part.
  package func encode<E: Error>(
    answers encode: (Answer) -> Bytes, _ take: (Bytes) throws(E) -> Void
  ) throws(E) {
    guard last > 0 else { return }
    var part = emptyPart
    for (id, session) in sessions {
      part.u64(id)
      part.u64(session.number)
      part.u64(session.used)
      part.u8(session.answer == nil ? 0 : 1)
      if let answer = session.answer.map(encode) {
        part.u32(UInt32(answer.count))
        part.bytes(answer.span)
      }
      if part.count > Self.partBytes {
        var full = emptyPart
        swap(&full, &part)
        try take(full.finish())
      }
    }
    try take(part.finish())
  }

  private var emptyPart: ByteWriter {
    var part = ByteWriter(capacity: Self.partBytes + Self.partBytes / 4)
    part.u64(last)
    part.u64(uses)
    return part
  }

  /// Adds what a part has.
  ///
  /// - Parameters:
  ///   - part: as `encode` gave it away.
  ///   - decode: makes an answer of its bytes.
  package mutating func add(
    _ part: RawSpan, answers decode: (RawSpan) throws(FormatError) -> Answer
  ) throws(FormatError) {
    var reader = ByteReader(part)
    last = try reader.u64()
    uses = try reader.u64()
    while reader.remaining > 0 {
      let id = try reader.u64()
      var session = Session(number: try reader.u64(), answer: nil, used: try reader.u64())
      if try reader.u8() != 0 {
        session.answer = try decode(try reader.span(Int(try reader.u32())))
      }
      guard id <= last, session.used <= uses, sessions.updateValue(session, forKey: id) == nil
      else { throw FormatError(.inconsistent, "sessions that contradict each other") }
    }
  }
}
