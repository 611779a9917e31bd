import LogFormat

/// A closure that feeds a captured state to a hasher, for `ClusterNode.verifyReplicas()`.
///
/// It runs on a background thread and may block. It must feed the same values in the same order on
/// all replicas that are equal. If it throws, its node does not answer the comparison.
public typealias StateDigest = @Sendable (inout StateHasher) throws -> Void

/// Reduces a state to 64 bits, which are the same in every process and on every platform.
///
///     func digest() -> StateDigest {
///       { [balances] hasher in
///         try hasher.combine(unordered: balances) { hasher, account in
///           try hasher.combine(account.key)
///           try hasher.combine(account.value)
///         }
///       }
///     }
///
/// The hasher uses constant memory. It detects accidental differences, and is not cryptographic.
/// Its methods throw once the node no longer needs the digest. Let that error propagate.
public struct StateHasher: Sendable {
  /// The digest of the values so far.
  public private(set) var value: UInt64 = 0
  private let willCombine: @Sendable () throws -> Void

  /// Creates a hasher that never throws, for testing a digest.
  public init() { willCombine = {} }

  init(willCombine: @escaping @Sendable () throws -> Void) { self.willCombine = willCombine }

  /// The step is a bijection of each input, so a change to a single word always changes the result.
  private mutating func mix(_ word: UInt64) {
    var mixer = SplitMix64(seed: value ^ word)
    value = mixer.next()
  }

  /// Feeds an integer. Types of up to 64 bits give the same result for the same value.
  public mutating func combine(_ integer: some FixedWidthInteger) throws {
    try willCombine()
    for shift in stride(from: 0, to: integer.bitWidth, by: 64) {
      mix(UInt64(truncatingIfNeeded: integer >> shift))
    }
  }

  /// Feeds a Boolean value.
  public mutating func combine(_ flag: Bool) throws { try combine(flag ? 1 : 0) }

  /// Feeds a number. Both zeros give the same result, and so do all NaNs.
  public mutating func combine(_ number: Double) throws {
    try combine(number.isNaN ? .max : number.isZero ? 0 : number.bitPattern)
  }

  /// Feeds the UTF-8 encoding of a string, and its length.
  public mutating func combine(_ string: some StringProtocol) throws {
    try combine(bytes: string.utf8)
  }

  /// Feeds bytes, such as `Data`, and their count.
  public mutating func combine(bytes: some Sequence<UInt8>) throws {
    let combined: Void? = try bytes.withContiguousStorageIfAvailable {
      try unsafe combine(span: $0.span.bytes)
    }
    if combined == nil { try combine(bytes: Array(bytes)) }
  }

  private mutating func combine(span: RawSpan) throws {
    try willCombine()
    mix(UInt64(span.byteCount))
    var reader = ByteReader(span)
    while reader.remaining >= 8 { mix(try reader.u64()) }
    var tail: UInt64 = 0
    while reader.remaining > 0 { tail = tail << 8 | UInt64(try reader.u8()) }
    mix(tail)
  }

  /// Feeds the elements of a set or a dictionary, so that their order does not affect the result.
  ///
  /// - Parameters:
  ///   - elements: The elements, in any order. They are neither copied nor sorted.
  ///   - body: Feeds one element to the hasher that it receives.
  public mutating func combine<Element>(
    unordered elements: some Sequence<Element>, _ body: (inout StateHasher, Element) throws -> Void
  ) throws {
    var (sum, count): (UInt64, UInt64) = (0, 0)
    for element in elements {
      var hasher = StateHasher(willCombine: willCombine)
      try body(&hasher, element)
      // Unlike an exclusive or, a sum does not cancel out repeated elements.
      (sum, count) = (sum &+ hasher.value, count + 1)
    }
    mix(count)
    mix(sum)
  }
}
