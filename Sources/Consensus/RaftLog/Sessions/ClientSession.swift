public import LogBuffers
public import RaftRuntime

/// A client session, in which each command is applied at most once even if it is retried.
///
/// Create a session with `ReplicatedLog.openSession`. It has one request in flight at a time and
/// numbers its requests in increasing order. It is noncopyable because two copies would use the
/// same numbers for different commands.
public struct ClientSession<Base: StateMachine>: ~Copyable, Sendable
where Base.Output: StorableOutput {
  private let log: ReplicatedLog<SessionMachine<Base>>
  /// The session's ID, which is unique within the cluster.
  public let id: UInt64
  private var requestNumber: UInt64 = 0
  private var lastCommand = Bytes()

  fileprivate init(_ log: ReplicatedLog<SessionMachine<Base>>, id: UInt64) {
    self.log = log
    self.id = id
  }

  /// Applies a command at most once. Retries while the outcome is unknown, there is no leader or
  /// the cluster is overloaded.
  ///
  /// - Parameters:
  ///   - command: The command for the wrapped state machine.
  ///   - timeout: How long to keep retrying. The last attempt may wait for a leader for up to
  ///     `ReplicatedLogOptions.leaderTimeout` beyond that.
  /// - Returns: The wrapped state machine's output.
  /// - Throws: `sessionExpired` if the session was evicted. `unknownOutcome` if the timeout expired
  ///   and the command may have been applied; call `repeat` to obtain its output.
  public mutating func perform(
    _ command: Bytes, timeout: Duration = .seconds(30)
  ) async throws(ReplicatedLogError) -> Base.Output {
    requestNumber += 1
    self.lastCommand = command
    return try await send(timeout: timeout, isRepeat: false)
  }

  /// Sends the last command again. It is applied only if it has not been applied before.
  ///
  /// - Parameter timeout: How long to keep retrying, as for `perform`.
  /// - Returns: The output from the one time that the command was applied.
  /// - Throws: `sessionExpired` if the session was evicted, or `cancelled`. Any other failure is
  ///   reported as `unknownOutcome`, because an earlier call may have applied the command.
  /// - Precondition: `perform` has been called on this session.
  public func `repeat`(
    timeout: Duration = .seconds(30)
  ) async throws(ReplicatedLogError) -> Base.Output {
    precondition(requestNumber > 0, "the session has no command to repeat")
    return try await send(timeout: timeout, isRepeat: true)
  }

  private func send(timeout: Duration, isRepeat: Bool) async throws(ReplicatedLogError)
    -> Base.Output
  {
    let entry = SessionEntry.request(session: id, number: requestNumber, lastCommand)
    let result = try await log.performWithRetries(entry, timeout, isRepeat: isRepeat)
    guard case .applied(let output) = result else { throw .sessionExpired(id) }
    return output
  }
}

extension ReplicatedLog {
  /// Opens a client session.
  ///
  /// If there are too many sessions, the least recently used ones expire.
  ///
  /// - Parameter timeout: How long to keep retrying while the cluster is unavailable or overloaded.
  /// - Returns: A session that sends its commands through this node.
  /// - Throws: `unknownOutcome`, `notLeader` or `overloaded` if the timeout expires. It is safe to
  ///   call this method again.
  public func openSession<Base>(
    timeout: Duration = .seconds(30)
  ) async throws(ReplicatedLogError) -> ClientSession<Base> where Machine == SessionMachine<Base> {
    // If an attempt with an unknown outcome was in fact committed, the retry opens a second
    // session. This is harmless, because the first session is never used.
    guard case .opened(let id) = try await performWithRetries(.open, timeout) else {
      preconditionFailure("opening a session produced an unexpected output")
    }
    return ClientSession(self, id: id)
  }

  fileprivate func performWithRetries<Base>(
    _ entry: SessionEntry, _ timeout: Duration, isRepeat: Bool = false
  ) async throws(ReplicatedLogError) -> SessionMachine<Base>.Output
  where Machine == SessionMachine<Base> {
    let (deadline, encoded) = (ContinuousClock.now + timeout, entry.encoded)
    // True once an attempt may have been committed. From then on, report a failure as
    // `unknownOutcome`, because the rejection of a retry says nothing about the earlier attempt.
    var mayBeCommitted = isRepeat
    while true {
      do throws(ReplicatedLogError) {
        return try await perform(encoded)
      } catch {
        let isUnknown = error.code == .unknownOutcome || error.code == .unknownOutput
        mayBeCommitted = mayBeCommitted || isUnknown
        let isRetryable = isUnknown || error.code == .notLeader || error.code == .overloaded
        guard isRetryable, ContinuousClock.now < deadline else {
          throw mayBeCommitted && error.code != .cancelled ? .unknownOutcome : error
        }
      }
      do { try await Task.sleep(for: .milliseconds(10)) } catch { throw .cancelled }
    }
  }
}
