import RESPCodec
import RESPKeyspace
import Synchronization

/// One wait of a client in `XREAD` or `XREADGROUP`.
///
/// The wait can be canceled from any thread. Everything else belongs to `BlockedReaders`, on the
/// state machine lane.
final class BlockedReader: @unchecked Sendable {
  enum Event {
    case reply(Reply)
    /// These streams have records for the consumer, so it should propose its `XREADGROUP`. When the
    /// reader is removed, the records that it did not get are passed on.
    case recordsAvailable([StreamRead.Source])
    /// The wait was ended, and the streams have nothing for the reader.
    case ended
  }

  private enum Stage: UInt8, AtomicRepresentable { case new, registered, canceled }

  private let stage = Atomic(Stage.new)
  /// Nil once the reader has been woken or removed.
  var notify: (@Sendable (Event) -> Void)?
  /// Numbers the readers in arrival order.
  private(set) var id: UInt64 = 0
  /// The read, with resolved positions and distinct keys. It is set by `register`.
  var read: StreamRead!
  /// The number of sources, from the first, in whose queues the reader may be.
  var linkedCount = 0
  /// The number of sources that have been checked since the keyspace was last replaced.
  var checkedCount = 0
  /// The group whose records the woken consumer is about to read, and how many it accepts.
  var promise: (target: StreamChanges.Target, count: Int)?

  init(_ notify: @escaping @Sendable (Event) -> Void) { self.notify = notify }

  var isWaiting: Bool { notify != nil && stage.load(ordering: .relaxed) == .registered }

  /// Returns `false` if the wait has already been canceled.
  func register(_ read: StreamRead, id: UInt64) -> Bool {
    guard stage.compareExchange(expected: .new, desired: .registered, ordering: .relaxed).exchanged
    else { return false }
    (self.read, self.id) = (read, id)
    return true
  }

  /// Returns `true` if the caller must pass the reader to `BlockedReaders.remove`.
  func cancel() -> Bool { stage.exchange(.canceled, ordering: .relaxed) == .registered }
}
