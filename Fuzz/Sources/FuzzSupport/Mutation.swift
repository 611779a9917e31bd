import CLibFuzzer
package import LogFormat

/// The state of one call to a structure-aware custom mutator.
///
/// All randomness comes from libFuzzer's seed, so a fuzzing run is reproducible.
package struct Mutation {
  package var bytes: [UInt8]
  /// The maximum size of the result. `run` truncates a longer result.
  package let bytesMax: Int
  package var random: SplitMix64

  /// Implements `LLVMFuzzerCustomMutator` by applying `body` to the input. Returns the new size.
  package static func run(
    _ data: UnsafeMutableRawPointer?, _ size: Int, _ sizeMax: Int, _ seed: UInt32,
    _ body: (inout Mutation) -> Void
  ) -> Int {
    guard let data = unsafe data, sizeMax > 0 else { return 0 }
    var mutation = Mutation(
      bytes: unsafe Array(UnsafeRawBufferPointer(start: data, count: size)), bytesMax: sizeMax,
      random: SplitMix64(seed: UInt64(seed)))
    body(&mutation)
    let count = min(mutation.bytes.count, sizeMax)
    unsafe mutation.bytes.withUnsafeBytes { source in
      guard count > 0, let base = source.baseAddress else { return }
      unsafe data.copyMemory(from: base, byteCount: count)
    }
    return count
  }

  // MARK: Random choices

  /// Returns a random number in `0..<count`, or 0 if `count` is 0.
  package mutating func randomBelow(_ count: Int) -> Int {
    Int(random.next() % UInt64(max(count, 1)))
  }

  package mutating func oneIn(_ count: Int) -> Bool { randomBelow(count) == 0 }

  package mutating func randomByte() -> UInt8 { UInt8(truncatingIfNeeded: random.next()) }

  package mutating func pick<T>(_ items: [T]) -> T? {
    items.isEmpty ? nil : items[randomBelow(items.count)]
  }

  // MARK: Built-in libFuzzer mutations

  /// Mutates the bytes in `range` without moving the bytes after it.
  package mutating func mutate(_ range: Range<Int>) {
    let range = range.clamped(to: 0..<bytes.count)
    guard !range.isEmpty else { return }
    unsafe bytes.withUnsafeMutableBytes { buffer in
      let slice = unsafe UnsafeMutableRawBufferPointer(rebasing: buffer[range])
      guard let base = slice.baseAddress else { return }
      _ = unsafe LLVMFuzzerMutate(
        base.assumingMemoryBound(to: UInt8.self), slice.count, slice.count)
    }
  }

  /// Mutates the entire input, possibly changing its size.
  package mutating func mutateAll() {
    guard bytesMax > 0 else { return }
    let count = min(bytes.count, bytesMax)
    bytes.removeLast(bytes.count - count)
    bytes.append(contentsOf: repeatElement(0, count: bytesMax - count))
    let mutated = unsafe bytes.withUnsafeMutableBytes { buffer -> Int in
      guard let base = buffer.baseAddress else { return 0 }
      return unsafe LLVMFuzzerMutate(base.assumingMemoryBound(to: UInt8.self), count, buffer.count)
    }
    bytes.removeLast(bytes.count - min(mutated, bytes.count))
  }

  // MARK: Fixed-size records

  /// Mutates an input that consists of a header followed by fixed-size records.
  ///
  /// Most mutations preserve record boundaries, so that the other records keep their meaning.
  package mutating func mutateRecords(headerBytes: Int, recordBytes: Int) {
    while bytes.count < headerBytes + recordBytes, bytes.count < bytesMax {
      bytes.append(randomByte())
    }
    let count = max(0, (bytes.count - headerBytes) / recordBytes)
    guard count > 0 else { return mutateAll() }
    let start = headerBytes + randomBelow(count) * recordBytes
    let other = headerBytes + randomBelow(count) * recordBytes
    let canGrow = bytes.count + recordBytes <= bytesMax
    switch randomBelow(8) {
    case 0: mutate(0..<headerBytes)
    case 1 where canGrow:
      let record = (0..<recordBytes).map { _ in randomByte() }
      bytes.insert(contentsOf: record, at: start)
    case 2 where canGrow:
      bytes.insert(contentsOf: Array(bytes[other..<other + recordBytes]), at: start)
    case 3 where count > 1: bytes.removeSubrange(start..<start + recordBytes)
    case 4:
      let record = Array(bytes[start..<start + recordBytes])
      bytes.replaceSubrange(
        start..<start + recordBytes, with: Array(bytes[other..<other + recordBytes]))
      bytes.replaceSubrange(other..<other + recordBytes, with: record)
    case 5 where oneIn(4): mutateAll()
    case 6: bytes[start] = randomByte()
    default: mutate(start..<start + recordBytes)
    }
  }
}
