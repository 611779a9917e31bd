// BlockedReaders: who waits for entries of streams (XREAD BLOCK).
//
// What must always hold: it is touched on the state machine's lane only; each is told once, in the order in which
// they came.

import RESPCodec
import RESPKeyspace
import Synchronization

/// Somebody who waits, and may go away meanwhile.
final class BlockedReader: Sendable {
  private let isGone = Atomic(false)
  /// Called once; on the state machine's lane.
  private let tell: @Sendable (Reply) -> Void

  init(_ tell: @escaping @Sendable (Reply) -> Void) { self.tell = tell }

  var isWaiting: Bool { !isGone.load(ordering: .relaxed) }
  func leave() { isGone.store(true, ordering: .relaxed) }
  fileprivate func answer(_ reply: Reply) { tell(reply) }
}

final class BlockedReaders {
  private typealias Number = UInt64

  private var waiting: [Number: (read: StreamRead, follower: BlockedReader)] = [:]
  /// Who waits for a stream, in the order in which they came; some may have gone.
  private var numbers: [[UInt8]: [Number]] = [:]
  private var last: Number = 0
  /// Numbers in all lists, and how many there may be before those that have gone are taken out.
  private var listed = 0
  private var listedMax = 64

  var isEmpty: Bool { waiting.isEmpty }

  /// Answers with what is there, or as soon as something is.
  func add(_ follower: BlockedReader, _ read: StreamRead, in keyspace: Keyspace) {
    let reply = keyspace.answer(.read(read))
    guard reply == .nullArray else { return follower.answer(reply) }
    last += 1
    // What is there now is not what the client waits for, whenever it is looked at again.
    waiting[last] = (keyspace.pinned(read), follower)
    let keys = Set(read.sources.map(\.key))
    for key in keys { numbers[key, default: []].append(last) }
    listed += keys.count
    if listed > listedMax { tidy() }
  }

  /// Something may have been added to these.
  func look(at streams: [[UInt8]], in keyspace: Keyspace) {
    for stream in streams { look(at: numbers[stream] ?? [], in: keyspace) }
  }

  /// The keyspace is another one.
  func lookAtAll(in keyspace: Keyspace) { look(at: waiting.keys.sorted(), in: keyspace) }

  private func look(at numbers: [Number], in keyspace: Keyspace) {
    for number in numbers {
      guard let (read, follower) = waiting[number] else { continue }
      guard follower.isWaiting else {
        waiting[number] = nil
        continue
      }
      let reply = keyspace.answer(.read(read))
      // A key that holds something else may hold a stream again.
      switch reply {
      case .nullArray, .error: continue
      default:
        waiting[number] = nil
        follower.answer(reply)
      }
    }
  }

  /// Takes out those that have gone; the more there are, the less often.
  private func tidy() {
    waiting = waiting.filter { $0.value.follower.isWaiting }
    numbers = numbers.compactMapValues { numbers in
      let rest = numbers.filter { waiting[$0] != nil }
      return rest.isEmpty ? nil : rest
    }
    listed = numbers.values.reduce(0) { $0 + $1.count }
    listedMax = max(64, 2 * listed)
  }
}
