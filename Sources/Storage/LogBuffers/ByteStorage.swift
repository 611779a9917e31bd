import Synchronization

/// A reference-counted buffer with a fixed capacity.
///
/// Buffers of at least 4 KiB are page-aligned, as `O_DIRECT` requires. Batch-sized buffers are
/// recycled through `BufferPool`, because page faults on fresh memory can cost half as much time as
/// writing a large batch.
///
/// Invariant: Each allocation is owned either by one `ByteStorage` or by the pool.
@safe
@usableFromInline
package final class ByteStorage: @unchecked Sendable {
  let base: UnsafeMutableRawPointer
  let capacity: Int

  private static let alignment = 4096
  /// Buffers of at least this size are aligned within a larger allocation, whose address is stored
  /// just before the buffer.
  ///
  /// glibc's `posix_memalign` cannot reuse a freed block for another request of the same size,
  /// because it searches for the size plus the alignment. With large buffers, the fragmentation
  /// doubled the resident memory of a node that was catching up.
  private static let paddedBytesMin = 128 << 10

  init(capacity requested: Int) {
    if let size = BufferPool.size(for: requested) {
      capacity = size
      if let recycled = unsafe BufferPool.shared.acquire(size) {
        unsafe base = recycled
        return
      }
    } else {
      capacity = requested
    }
    guard capacity >= Self.paddedBytesMin else {
      unsafe base = UnsafeMutableRawPointer.allocate(
        byteCount: max(capacity, 1), alignment: capacity >= 4096 ? Self.alignment : 16)
      return
    }
    let block = UnsafeMutableRawPointer.allocate(
      byteCount: capacity + Self.alignment, alignment: 16)
    unsafe base = block + (Self.alignment - Int(bitPattern: block) & (Self.alignment - 1))
    unsafe base.storeBytes(of: block, toByteOffset: -8, as: UnsafeMutableRawPointer.self)
  }

  deinit {
    if BufferPool.size(for: capacity) == capacity, unsafe BufferPool.shared.recycle(base, capacity)
    {
      return
    }
    guard capacity >= Self.paddedBytesMin else { return unsafe base.deallocate() }
    unsafe base.load(fromByteOffset: -8, as: UnsafeMutableRawPointer.self).deallocate()
  }
}

/// A lock-free pool of unused buffers in power-of-two size classes from 4 KiB to 2 MiB.
@safe
private struct BufferPool: ~Copyable, @unchecked Sendable {
  static let shared = BufferPool()

  private static let bufferBytesMin = 4 << 10
  private static let sizeClassCount = 10
  /// The maximum number of pooled buffers in each size class, about 9 MiB in total.
  private static let slotCounts = [4, 4, 4, 4, 4, 4, 4, 2, 2, 2]
  /// The smallest size class that requests are rounded up to. For smaller classes, rounding costs
  /// more than it saves, so only exact matches use the pool.
  private static let roundedBytesMin = 32 << 10
  private static let bufferBytesMax = bufferBytesMin << (sizeClassCount - 1)

  /// The addresses of the pooled buffers, with four slots per size class. An empty slot is 0.
  private let slots: UnsafeMutablePointer<Atomic<UInt>>

  private init() {
    unsafe slots = .allocate(capacity: Self.sizeClassCount * 4)
    for i in 0..<Self.sizeClassCount * 4 { unsafe (slots + i).initialize(to: Atomic(0)) }
  }

  /// Returns the buffer size to use for `capacity` bytes, or `nil` if that capacity is not pooled.
  static func size(for capacity: Int) -> Int? {
    guard capacity >= bufferBytesMin, capacity <= bufferBytesMax else { return nil }
    let size = 1 << (Int.bitWidth - (capacity - 1).leadingZeroBitCount)
    return size == capacity || size >= roundedBytesMin ? size : nil
  }

  private static func slots(of size: Int) -> Range<Int> {
    let i = (size / bufferBytesMin).trailingZeroBitCount
    return i * 4..<i * 4 + slotCounts[i]
  }

  func acquire(_ size: Int) -> UnsafeMutableRawPointer? {
    for i in Self.slots(of: size) where unsafe slots[i].load(ordering: .relaxed) != 0 {
      let address = unsafe slots[i].exchange(0, ordering: .acquiring)
      if address != 0 { return unsafe UnsafeMutableRawPointer(bitPattern: address) }
    }
    return nil
  }

  /// Adds a buffer to the pool. If its size class is full, returns false and the caller must free
  /// the buffer.
  func recycle(_ base: UnsafeMutableRawPointer, _ size: Int) -> Bool {
    for i in Self.slots(of: size) {
      let (exchanged, _) = unsafe slots[i].compareExchange(
        expected: 0, desired: UInt(bitPattern: base), ordering: .releasing)
      if exchanged { return true }
    }
    return false
  }
}
