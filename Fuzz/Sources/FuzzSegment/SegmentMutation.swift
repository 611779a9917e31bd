import FuzzSupport
import LogFormat

// Structure-aware mutations of segment files.
extension Mutation {
  /// Mutates a segment file, then recomputes a random subset of its checksums and other derived
  /// fields. The last input byte encodes the `SegmentRole` and is not part of the file.
  mutating func mutateSegment() {
    guard let role = bytes.popLast() else { return mutateAll() }
    switch randomBelow(10) {
    case 0: mutateAll()
    case 1, 2: mutatePages()
    case 3, 4, 5: mutatePart(SegmentPatch(bytes).batchRanges(bytes))
    case 6: break
    default: mutatePart(SegmentPatch(bytes).metadataRanges(bytes))
    }
    SegmentPatch(bytes).fixUp(&bytes, Fixups.random(using: &random))
    if bytes.count >= bytesMax { bytes.removeLast(bytes.count - bytesMax + 1) }
    bytes.append(oneIn(6) ? randomByte() : role)
  }

  private mutating func mutatePart(_ parts: [Range<Int>]) {
    if let part = pick(parts) { mutate(part) } else { mutateAll() }
  }

  /// Copies, inserts, removes or swaps pages, zeroes a sector, or changes the file size.
  private mutating func mutatePages() {
    let pages = bytes.count / Layout.page
    guard pages > 0 else { return mutateAll() }
    let page = randomBelow(pages) * Layout.page
    let other = randomBelow(pages) * Layout.page
    let content = Array(bytes[page..<page + Layout.page])
    switch randomBelow(7) {
    case 0: bytes.replaceSubrange(other..<other + Layout.page, with: content)
    case 1 where bytes.count + Layout.page < bytesMax: bytes.insert(contentsOf: content, at: other)
    case 2: bytes.removeSubrange(page..<page + Layout.page)
    case 3:
      bytes.replaceSubrange(page..<page + Layout.page, with: bytes[other..<other + Layout.page])
      bytes.replaceSubrange(other..<other + Layout.page, with: content)
    case 4:
      let sector = page + randomBelow(Layout.page / Layout.sector) * Layout.sector
      let zeros = repeatElement(UInt8(0), count: Layout.sector)
      bytes.replaceSubrange(sector..<sector + Layout.sector, with: zeros)
    case 5 where bytes.count + Layout.page < bytesMax:
      bytes.append(contentsOf: repeatElement(0, count: Layout.page))
    default: bytes.removeLast(randomBelow(bytes.count))
    }
  }
}
