import LogFormat
import LogStorage
import Raft
import RaftNode

/// Captures the state machine for snapshots and completes the requests that wait for them.
///
/// Invariants:
/// - At most one snapshot is in progress. A request that arrives during a snapshot waits for the
///   next snapshot, so that the result covers all entries that were applied before the request.
/// - All mutable state is confined to the event loop.
final class SnapshotCoordinator: @unchecked Sendable {
  private struct Attempt {
    /// Empty for an automatic snapshot.
    let replies: [Reply<LogIndex>]
    /// The index of the last entry in the snapshot; nil while work is pending on a lane.
    var index: LogIndex?
    var isWritten = false
  }

  private var current: Attempt?
  private var queued: [Reply<LogIndex>] = []
  /// The captured state, held only while the node decides whether to save it.
  private var capture: (state: StateCapture, epochs: EpochHistory)?
  private var lastFailure = "there is nothing to take a snapshot of"

  private let applier: Applier
  private let io: NodeIO
  private let reporter: NodeReporter
  private let context: any NodeContext

  init(_ applier: Applier, io: NodeIO, reporter: NodeReporter, context: any NodeContext) {
    self.applier = applier
    self.io = io
    self.reporter = reporter
    self.context = context
  }

  func takeSnapshot(_ reply: Reply<LogIndex>) {
    queued.append(reply)
    startIfRequested()
  }

  /// Starts a snapshot unless one is in progress.
  func takeAutomaticSnapshot() {
    if current == nil { start() }
  }

  private func startIfRequested() {
    if !queued.isEmpty, current == nil { start() }
  }

  private func start() {
    current = Attempt(replies: exchange(&queued, with: []))
    io.run(on: .stateMachine) { [applier] _ in
      (Result { try applier.capture() }, applier.appliedTime)
    } then: { [self] in
      captureCompleted($0, time: $1)
    }
  }

  private func captureCompleted(
    _ result: Result<(AppliedState, StateCapture), any Error>, time: LogTime?
  ) {
    switch result {
    case .success(let (applied, state)):
      current?.index = applied.index
      capture = (state, applied.epochs ?? EpochHistory())
      context.step(
        .snapshotCaptured(applied.index, firstRetained: applied.firstRetained, time: time))
      // If the node needs the captured state, the step above has already called `save`. Otherwise,
      // for example if an existing snapshot is at least as recent, discard the state.
      capture = nil
    case .failure(let error):
      let reason = "cannot capture the state machine: \(error)"
      recordFailure(reason)
      context.step(.captureFailed)
      complete(.failure(ReplicatedLogError(.storage, reason)))
      startIfRequested()
    }
  }

  /// Writes the state that was just captured, while the state machine continues to apply entries.
  func save(_ header: SnapshotHeader) {
    guard let captured = capture.take() else { preconditionFailure("no captured state to save") }
    var header = header
    header.epochs = captured.epochs
    current?.isWritten = true
    io.writeSnapshot(captured.state, header: header, context: context)
  }

  /// Records why a snapshot failed, and logs the reason if it differs from the previous reason.
  /// Automatic snapshots are retried indefinitely, so a persistent failure would otherwise be
  /// logged again and again.
  func recordFailure(_ reason: String) {
    if exchange(&lastFailure, with: reason) != reason { reporter.snapshotFailed(reason) }
  }

  /// Completes the current attempt if the node has stored or abandoned its snapshot. Then starts a
  /// new attempt if requests are queued and no attempt is in progress.
  func update(_ member: OpenMember) {
    // Wait for the save to finish even if the newest snapshot is recent enough, because it may be
    // a corrupt snapshot that this attempt replaces.
    if let index = current?.index, !member.node.isTakingSnapshot {
      if let newest = member.node.newestSnapshot, newest.position.index >= index {
        guard current?.isWritten == true || current?.replies.isEmpty == true else {
          return reuse(newest, group: member.node.group)
        }
        complete(.success(newest.position.index))
      } else {
        complete(.failure(ReplicatedLogError(.storage, "no snapshot was stored: \(lastFailure)")))
      }
    }
    startIfRequested()
  }

  /// Answers with an existing snapshot, unless its file has been damaged since it was written.
  private func reuse(_ info: SnapshotInfo, group: UID) {
    current?.index = nil
    io.run(on: .capture) {
      SnapshotFile.isValid(info, info.name.description, group: group, in: $0) == true
    } then: { [self] isValid in
      let message = "\(info.name) cannot be verified, and is being replaced; try again"
      complete(
        isValid ? .success(info.position.index) : .failure(ReplicatedLogError(.storage, message)))
      if !isValid { context.step(.fileUnavailable(info.uid)) }
      startIfRequested()
    }
  }

  private func complete(_ result: Result<LogIndex, ReplicatedLogError>) {
    guard let attempt = current.take() else { return }
    for reply in attempt.replies { reply.complete(result) }
  }

  func shutdown() {
    complete(.failure(.stopped))
    for reply in exchange(&queued, with: []) { reply.fail(.stopped) }
  }
}
