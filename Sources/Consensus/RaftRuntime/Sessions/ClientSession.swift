// ClientSession: a client of which each request is carried out once.
//
// What must always hold: one request is under way at a time, and each has a higher number than the one before.

public import LogBuffers

/// What `ReplicatedLog.openSession` gives. It cannot be copied: two of one number would take each other's requests for their
/// own.
public struct ClientSession<Base: StateMachine>: ~Copyable, Sendable
where Base.Output: StorableOutput {
  private let log: ReplicatedLog<SessionMachine<Base>>
  public let id: UInt64
  private var number: UInt64 = 0
  private var command = Bytes()

  fileprivate init(_ log: ReplicatedLog<SessionMachine<Base>>, id: UInt64) {
    self.log = log
    self.id = id
  }

  /// Has the state machine apply a command, once. Where nobody can say whether it did, it is asked again.
  ///
  /// - Parameters:
  ///   - command: what the machine within is given.
  ///   - patience: How long to keep retrying. The last attempt may wait for a leader for up to
  ///     `ReplicatedLogOptions.leaderTimeout` beyond that.
  /// - Throws: `sessionExpired`; `unknownOutcome` where time is up, and it may be done all the same: `repeat` says.
  public mutating func perform(
    _ command: Bytes, patience: Duration = .seconds(30)
  ) async throws(ReplicatedLogError) -> Base.Output {
    number += 1
    self.command = command
    return try await `repeat`(patience: patience)
  }

  /// Sends the last request once more. It is carried out if it was not yet.
  ///
  /// - Parameter patience: as with `perform`.
  /// - Returns: what came of it, now or then.
  public func `repeat`(
    patience: Duration = .seconds(30)
  ) async throws(ReplicatedLogError) -> Base.Output {
    precondition(number > 0, "nothing was asked for in this session")
    let entry = SessionEntry.request(session: id, number: number, command)
    guard case .done(let output) = try await log.persist(with: entry, patience) else {
      throw .sessionExpired(id)
    }
    return output
  }
}

extension ReplicatedLog {
  /// Begins a session: of the requests in it each is carried out once, whatever happens on the way. Of very many those end
  /// that were not used for longest.
  public func openSession<Base>(
    patience: Duration = .seconds(30)
  ) async throws(ReplicatedLogError) -> ClientSession<Base> where Machine == SessionMachine<Base> {
    // One that nobody heard of does no harm.
    guard case .opened(let id) = try await persist(with: .open, patience) else {
      preconditionFailure("a session was to begin, and something else was done")
    }
    return ClientSession(self, id: id)
  }

  fileprivate func persist<Base>(
    with entry: SessionEntry, _ patience: Duration
  ) async throws(ReplicatedLogError) -> SessionMachine<Base>.Output
  where Machine == SessionMachine<Base> {
    let (end, encoded) = (ContinuousClock.now + patience, entry.encoded)
    // What came of one try is not undone by what comes of the next.
    var isInDoubt = false
    while true {
      do throws(ReplicatedLogError) {
        return try await perform(encoded)
      } catch {
        let isLost = error.code == .unknownOutcome || error.code == .unknownOutput
        isInDoubt = isInDoubt || isLost
        let mayPass = isLost || error.code == .notLeader || error.code == .overloaded
        guard mayPass, ContinuousClock.now < end else { throw isInDoubt ? .unknownOutcome : error }
      }
      do { try await Task.sleep(for: .milliseconds(10)) } catch { throw .cancelled }
    }
  }
}
