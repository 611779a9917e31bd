internal import DequeModule
import LogBuffers

/// A dictionary that is ordered by key, stored as a two-level B-tree.
///
/// Lookups take logarithmic time. Copies share the pages that neither has modified, so a snapshot
/// does not duplicate the elements.
package struct SortedMap<Key: Comparable & Sendable, Value: Sendable>: Sendable {
  package typealias Element = (key: Key, value: Value)
  fileprivate typealias Position = (page: Int, offset: Int)

  /// Invariant: no page is empty.
  private var pages = Deque<[Element]>()
  /// The last key of each page but the last. Searching these avoids retaining the pages.
  private var bounds = Deque<Key>()
  package private(set) var count = 0

  private static var pageCountMax: Int { 128 }

  package init() {}

  package var isEmpty: Bool { count == 0 }
  package var first: Element? { pages.first?.first }
  package var last: Element? { pages.last?.last }

  /// Returns the position of the first element that is not less than `key`, or the end of the last
  /// page.
  private func position(of key: Key) -> (position: Position, isMatch: Bool) {
    guard let last = pages.last else { return ((0, 0), false) }
    if last[last.count - 1].key < key { return ((pages.count - 1, last.count), false) }
    let page = bounds.lowerBound { $0 < key }
    let elements = pages[page]
    // Search by position, because passing an element to a closure copies its value.
    let offset = elements.indices.lowerBound { elements[$0].key < key }
    return ((page, offset), !(key < elements[offset].key))
  }

  package subscript(key: Key) -> Value? {
    let (position, isMatch) = position(of: key)
    return isMatch ? pages[position.page][position.offset].value : nil
  }

  /// Adds or replaces a value, and returns the previous one.
  @discardableResult
  package mutating func updateValue(_ value: Value, forKey key: Key) -> Value? {
    let ((page, offset), isMatch) = position(of: key)
    if isMatch { return exchange(&pages[page][offset].value, with: value) }
    count += 1
    // Ascending insertions start a new page instead of splitting one, which keeps the pages full.
    if pages.isEmpty || offset == Self.pageCountMax {
      if let last { bounds.append(last.key) }
      pages.append([(key, value)])
      return nil
    }
    pages[page].insert((key, value), at: offset)
    if pages[page].count > Self.pageCountMax {
      let full = pages[page]
      pages[page] = Array(full[..<(full.count / 2)])
      pages.insert(Array(full[(full.count / 2)...]), at: page + 1)
      bounds.insert(full[full.count / 2 - 1].key, at: page)
    }
    return nil
  }

  /// Modifies a value in place. Returns `nil` if there is none.
  @discardableResult
  package mutating func modify<T, E: Error>(_ key: Key, _ body: (inout Value) throws(E) -> T)
    throws(E)
    -> T?
  {
    let (position, isMatch) = position(of: key)
    return isMatch ? try body(&pages[position.page][position.offset].value) : nil
  }

  @discardableResult
  package mutating func removeValue(forKey key: Key) -> Value? {
    let ((page, offset), isMatch) = position(of: key)
    guard isMatch else { return nil }
    count -= 1
    let removed = pages[page].remove(at: offset).value
    if pages[page].isEmpty {
      pages.remove(at: page)
      if !bounds.isEmpty { bounds.remove(at: min(page, bounds.count - 1)) }
      return removed
    }
    if page < bounds.count { bounds[page] = pages[page].last!.key }
    if pages[page].count * 4 < pages[page].capacity {
      pages[page] = pages[page].withoutSpareCapacity
    }
    return removed
  }

  /// Returns the first element that is not less than `key`.
  package func first(from key: Key) -> Element? { ascending(from: key).first { _ in true } }

  /// Returns the elements from `key` onward, in ascending order.
  package func ascending(from key: Key) -> Elements {
    Elements(pages: pages, position: position(of: key).position, step: 1)
  }

  /// Returns the elements before `key`, in descending order.
  package func descending(before key: Key) -> Elements {
    let (page, offset) = position(of: key).position
    return Elements(pages: pages, position: (page, offset - 1), step: -1)
  }

  /// All elements in ascending order.
  package var elements: Elements { Elements(pages: pages, position: (0, 0), step: 1) }

  package struct Elements: Sequence, IteratorProtocol {
    fileprivate let pages: Deque<[Element]>
    fileprivate var position: Position
    fileprivate let step: Int

    package mutating func next() -> (key: Key, value: Value)? {
      guard pages.indices.contains(position.page) else { return nil }
      if !pages[position.page].indices.contains(position.offset) {
        position.page += step
        guard pages.indices.contains(position.page) else { return nil }
        position.offset = step > 0 ? 0 : pages[position.page].count - 1
      }
      defer { position.offset += step }
      return pages[position.page][position.offset]
    }
  }
}

extension RandomAccessCollection where Index == Int {
  /// Returns the index of the first element that fails `isBefore`, by binary search.
  package func lowerBound(_ isBefore: (Element) -> Bool) -> Int {
    var (low, high) = (startIndex, endIndex)
    while low < high {
      let middle = (low + high) / 2
      if isBefore(self[middle]) { low = middle + 1 } else { high = middle }
    }
    return low
  }
}

extension [UInt8] {
  /// Like `lexicographicallyPrecedes`, but skips a common prefix a word at a time.
  func precedes(_ other: [UInt8]) -> Bool {
    let a = rawSpan
    let b = other.rawSpan
    let end = Swift.min(count, other.count)
    var i = 0
    while i + 8 <= end,
      unsafe a.unsafeLoadUnaligned(fromUncheckedByteOffset: i, as: UInt64.self)
        == b.unsafeLoadUnaligned(fromUncheckedByteOffset: i, as: UInt64.self)
    { i += 8 }
    while i < end, self[i] == other[i] { i += 1 }
    return i < end ? self[i] < other[i] : count < other.count
  }
}

extension Array {
  var withoutSpareCapacity: Self {
    var copy = Self()
    copy.reserveCapacity(count)
    copy.append(contentsOf: self)
    return copy
  }
}
