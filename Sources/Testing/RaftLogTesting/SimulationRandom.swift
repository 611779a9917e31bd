import LogFormat

/// A random number generator that the seed of a `TestCluster` determines.
///
///     let amount = Int.random(in: 1...10, using: &random)
public struct SimulationRandom: RandomNumberGenerator, Sendable {
  private var generator: SplitMix64

  /// Creates a generator. The same seed produces the same numbers.
  public init(seed: UInt64) { generator = SplitMix64(seed: seed) }

  /// Returns the next 64 random bits.
  public mutating func next() -> UInt64 { generator.next() }
}
