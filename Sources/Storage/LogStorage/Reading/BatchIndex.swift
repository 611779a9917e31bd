// BatchIndex: where the batches of the segment lie that was read last. Whoever reads a log piece by piece would look for them
// each time: in its footer, or in all of its frames where a crash left it none.
//
// What must always hold: it is asked about the same segment, as the manifest has it, or it knows nothing.

import LogFormat
import LogRecovery
import Synchronization

package final class BatchIndex: Sendable {
  private let known = Mutex<(record: SegmentRecord, batches: [BatchLocation])?>(nil)

  package init() {}

  /// - Parameter find: looks for them, in the file.
  func batches(
    of record: SegmentRecord, _ find: () throws -> [BatchLocation]
  ) rethrows -> [BatchLocation] {
    if let known = known.withLock({ $0 }), known.record == record { return known.batches }
    let batches = try find()
    known.withLock { $0 = (record, batches) }
    return batches
  }

  /// Takes no memory any more: nobody reads on.
  package func forget() { known.withLock { $0 = nil } }
}
