import FuzzSupport
import LogFormat
import RaftSimulation

/// A fuzz input, split into its header fields and fixed-size event records.
struct StepInput {
  static let headerBytes = 2
  static let recordBytes = 12
  private static let recordsMax = 300

  let isHostile: Bool
  let seed: UInt64
  let records: [ArraySlice<UInt8>]

  init?(_ bytes: [UInt8]) {
    guard bytes.count >= Self.headerBytes else { return nil }
    isHostile = bytes[0] >= 128
    seed = UInt64(bytes[1])
    records = stride(
      from: Self.headerBytes, through: bytes.count - Self.recordBytes, by: Self.recordBytes
    ).prefix(Self.recordsMax).map { bytes[$0..<$0 + Self.recordBytes] }
  }

  static func seeds() -> [SeedCorpus.Seed] {
    var random = SplitMix64(seed: 5)
    var seeds: [SeedCorpus.Seed] = []
    for seed in 0..<24 as Range<UInt8> {
      let length = 20 + Int(random.next() % 200)
      let records = (0..<length * recordBytes).map { _ in UInt8(truncatingIfNeeded: random.next()) }
      seeds.append(("random-\(seed)", [seed % 2 * 128, seed] + records))
    }
    return seeds
  }
}

/// Runs the records of an input as `CoreExplorer` actions on a simulated cluster.
///
///     offset size
///          0    1  action kind
///          1    4  first operand (big-endian), which selects a node or message
///          5    4  second operand (big-endian)
///          9    3  unused
enum ClusterProgram {
  static func run(_ input: StepInput) {
    let actions = input.records.map { record -> CoreAction in
      let bytes = Array(record)
      func operand(_ offset: Int) -> UInt32 {
        bytes[offset..<offset + 4].reduce(0) { $0 << 8 | UInt32($1) }
      }
      // Message delivery (kind 0) is the most common event, so it gets half of the byte values.
      let kind = bytes[0] < 128 ? 0 : Int(bytes[0]) % CoreExplorer.actionKindCount
      return CoreExplorer.action(kind, operand(1), operand(5))
    }
    if let violation = CoreExplorer(seed: input.seed, actions: actions).run().violation {
      fail(violation)
    }
  }
}
