import LogBuffers
import LogFormat
import RESPKeyspace
import RaftLog

/// Caches the payloads of runs of committed entries, and evicts the least recently used.
///
/// Committed entries never change, so a page needs no invalidation.
struct PageCache {
  /// The payloads of consecutive entries, in a buffer of their own so that its size is known.
  struct Page: Sendable {
    let indices: Range<LogIndex>
    let batches: [CommittedPage.BatchEnd]
    private let payloads: Bytes
    /// The start of each entry's payload, and the end of the last. Other kinds of entry are empty.
    private let offsets: [Int]

    init(_ page: CommittedPage, from first: LogIndex) {
      var (offsets, end) = ([Int](), 0)
      for entry in page.entries {
        while first + LogIndex(offsets.count) <= entry.index { offsets.append(end) }
        end += entry.payload.count
      }
      indices = first..<max(page.next, first + 1)
      while offsets.count <= indices.count { offsets.append(end) }
      (self.offsets, batches) = (offsets, page.batches)
      guard page.entries.count != 1 else {
        payloads = page.entries[0].payload.detached
        return
      }
      var writer = ByteWriter(capacity: end)
      for entry in page.entries { writer.bytes(entry.payload.span) }
      payloads = writer.finish()
    }

    fileprivate var memoryBytes: Int {
      payloads.capacity + 8 * offsets.count + 16 * batches.count + 256
    }

    func payload(at index: LogIndex) -> Bytes {
      let entry = Int(index - indices.lowerBound)
      return payloads[offsets[entry]..<offsets[entry + 1]]
    }

    /// Returns the body of a record in one of the entries, or `nil` if it is not a valid body.
    func body(at location: RecordLocation) -> Bytes? {
      let entry = Int(location.index - indices.lowerBound)
      let start = offsets[entry] + Int(location.offset)
      guard start + Int(location.size) <= offsets[entry + 1] else { return nil }
      return payloads[start..<start + Int(location.size)]
    }
  }

  /// Invariant: the pages are sorted and do not overlap.
  private var pages: [(page: Page, lastUse: UInt64)] = []
  private var useCount: UInt64 = 0
  private var bytes = 0
  private let bytesMax: Int

  /// Bounds the time of an insertion.
  private static let countMax = 1024

  init(bytesMax: Int) { self.bytesMax = bytesMax }

  /// Returns the position of the first page that ends after `index`.
  private func position(of index: LogIndex) -> Int {
    pages.lowerBound { $0.page.indices.upperBound <= index }
  }

  mutating func page(at index: LogIndex) -> Page? {
    let i = position(of: index)
    guard i < pages.count, pages[i].page.indices.contains(index) else { return nil }
    useCount += 1
    pages[i].lastUse = useCount
    return pages[i].page
  }

  /// Adds a page in place of those that overlap it. It is kept even if it exceeds the limit alone.
  mutating func insert(_ page: Page) {
    let first = position(of: page.indices.lowerBound)
    while first < pages.count, pages[first].page.indices.overlaps(page.indices) {
      remove(at: first)
    }
    while !pages.isEmpty, bytes + page.memoryBytes > bytesMax || pages.count >= Self.countMax {
      remove(at: pages.indices.min { pages[$0].lastUse < pages[$1].lastUse }!)
    }
    useCount += 1
    pages.insert((page, useCount), at: position(of: page.indices.lowerBound))
    bytes += page.memoryBytes
  }

  private mutating func remove(at position: Int) {
    bytes -= pages.remove(at: position).page.memoryBytes
  }
}
