import RESPCodec
import RESPKeyspace

/// The clients' knowledge of one consumer group, which starts at the beginning of its stream.
///
/// A group delivers a record as new at most once. The record is pending until an `XACK` is sent or
/// it is deleted, and never after the `XACK` is confirmed.
final class GroupModel {
  let name: String
  let stream: StreamModel
  private let oracle: RuntimeOracle
  /// The moment at which each record was first known to be pending.
  private var pending: [StreamID: Moment] = [:]
  /// The records that a client has received as new.
  private var delivered: Set<StreamID> = []
  /// The number of records that requests without a reply may have delivered.
  private var unseenDeliveries = 0
  private var requestedAcks: Set<StreamID> = []
  /// The moment at which each `XACK` was first confirmed.
  private var confirmedAcks: [StreamID: Moment] = [:]
  /// The records for which an `XACK` returned 1.
  private var countedAcks: Set<StreamID> = []

  init(_ name: String, of stream: StreamModel, _ oracle: RuntimeOracle) {
    (self.name, self.stream, self.oracle) = (name, stream, oracle)
  }

  private func fail(_ description: String) { stream.fail("group \(name): \(description)") }

  /// Checks records that the server has reported as pending.
  func observePending(_ ids: [StreamID], began: Moment) {
    for id in ids {
      if let confirmed = confirmedAcks[id], confirmed < began {
        fail("record \(id) is pending after its XACK was confirmed")
      }
      if pending[id] == nil { pending[id] = oracle.tick() }
    }
  }

  /// Checks the complete pending list, as `XPENDING` has returned it.
  func observePendingList(_ ids: [StreamID], began: Moment) {
    observePending(ids, began: began)
    // A claim drops the deleted records that it encounters.
    let missing = Set(pending.filter { $0.value < began }.keys).subtracting(ids)
      .subtracting(requestedAcks).filter { !stream.mayBeRemoved($0) }
    if let id = missing.min() { fail("record \(id) has left the pending list without an XACK") }
  }

  /// Checks the records that `XREADGROUP` has returned for the ID `>`.
  func observeDelivery(_ ids: [StreamID], began: Moment) {
    observePending(ids, began: began)
    for id in ids where !delivered.insert(id).inserted {
      fail("record \(id) was delivered as new twice")
    }
  }

  /// Notes that a request for `count` new records has an unknown outcome.
  func loseDelivery(count: Int) { unseenDeliveries += count }

  func beginAck(of id: StreamID) { requestedAcks.insert(id) }

  func endAck(of id: StreamID, count: Int) {
    if confirmedAcks[id] == nil { confirmedAcks[id] = oracle.tick() }
    if count > 0, !countedAcks.insert(id).inserted { fail("record \(id) was acknowledged twice") }
  }

  /// Checks a group that has no new records and no requests in flight.
  ///
  /// - Parameter live: The records of the stream.
  func checkDrained(live: [StreamID]) {
    if let id = live.first(where: { pending[$0] == nil }) { fail("record \(id) was skipped") }
    let unseen = Set(pending.keys).subtracting(delivered).sorted()
    if unseen.count > unseenDeliveries {
      fail("records \(unseen) became pending, but at most \(unseenDeliveries) replies were lost")
    }
  }
}
