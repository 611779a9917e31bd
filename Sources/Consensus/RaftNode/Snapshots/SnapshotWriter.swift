// SnapshotWriter: how the state of this node's own machine becomes a file, as steps for its disk.
//
// What must always hold: the machine goes on meanwhile, and no more than a piece of its state is in memory for this; the
// file is synced before anybody hears of it.

package import LogBuffers
package import LogFormat
package import LogIO

/// Whoever runs a node has these steps carried out, in their order, on the lane `capture`.
package struct SnapshotWriter: Sendable {
  package static let file = "snapshot.taken.tmp"

  /// Whole pages of so much go to the disk at a time, and around the page cache: what gathers there has a sync of the log
  /// wait for all of it.
  private static let pieceBytes = 256 << 10

  private var encoder = SnapshotEncoder()
  /// What is encoded, and not given to the disk yet.
  private var gathered: [Bytes] = []
  private var gatheredBytes = 0
  private var offset = 0

  package init() {}

  package mutating func begin(_ header: SnapshotHeader) -> [DiskStep] {
    [.create(Self.file, zeros: 0)] + write(encoder.begin(header))
  }

  /// - Parameter state: what follows of it: a byte at least, and `SnapshotEncoder.blockBytes` at most.
  package mutating func add(_ state: Bytes) -> [DiskStep] { write(encoder.block(state)) }

  package mutating func finish() -> [DiskStep] {
    gathered.append(encoder.finish())
    // What fills no page goes another way.
    let rest = joined()
    let whole = rest.count / Layout.page * Layout.page
    let parts = [0..<whole, whole..<rest.count].filter { !$0.isEmpty }
    return parts.map { .write(Self.file, rest[$0], at: offset + $0.lowerBound) }
      + [.sync(Self.file), .close(Self.file)]
  }

  /// Lets go of a file that nothing comes of; the node removes it.
  package var abandon: DiskStep { .close(Self.file) }

  /// Bytes of the file, as soon as it is finished.
  package var bytes: Int { encoder.count + SnapshotFooter.bytes }

  private mutating func write(_ bytes: Bytes) -> [DiskStep] {
    gathered.append(bytes)
    gatheredBytes += bytes.count
    guard gatheredBytes >= Self.pieceBytes else { return [] }
    let all = joined()
    let whole = all.count / Layout.page * Layout.page
    defer {
      gathered = [all[whole..<all.count]]
      gatheredBytes = all.count - whole
      offset += whole
    }
    return [.write(Self.file, all[0..<whole], at: offset)]
  }

  private func joined() -> Bytes {
    var writer = ByteWriter(capacity: gatheredBytes + SnapshotFooter.bytes)
    for bytes in gathered { writer.bytes(bytes.span) }
    return writer.finish()
  }
}
