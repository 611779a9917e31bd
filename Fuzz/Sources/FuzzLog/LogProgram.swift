import FuzzSupport
import LogFormat
import LogStorage

/// The engine options and the sequence of operations decoded from a fuzz input.
///
/// The input starts with a header:
///
///     offset size
///          0    1  bits 0-1: compression; bits 2-3: sync mode; bit 4: larger segments;
///                  bit 5: disk space reserve; bit 6: smaller batches
///          1    1  seed for UIDs, payloads and I/O scheduling
///
/// One record per operation follows:
///
///     offset size
///          0    1  `Kind`
///          1    2  operands `a` and `b`, which determine sizes, indices and terms
///          3    1  disk steps to run afterwards (0-127: all; 128-191: none;
///                  192-255: the number in the low three bits)
struct LogProgram {
  static let headerBytes = 2
  static let recordBytes = 4
  private static let operationsMax = 256

  enum Kind: UInt8, CaseIterable {
    case append, appendInNewTerm, appendBurst, truncate, compact, hardState, idle, sync, kill, close
    case invalidRequest, read
  }

  struct Operation {
    var kind: Kind
    var a: Int
    var b: Int
    var pump: Pump
  }

  /// How much pending disk I/O to run after an operation.
  enum Pump {
    case untilIdle, none, steps(Int)
  }

  let options: EngineOptions
  let seed: UInt64
  let operations: [Operation]

  init?(_ bytes: [UInt8]) {
    guard bytes.count >= Self.headerBytes else { return nil }
    options = Self.options(bytes[0])
    seed = UInt64(bytes[1])
    let starts = stride(
      from: Self.headerBytes, through: bytes.count - Self.recordBytes, by: Self.recordBytes)
    operations = starts.prefix(Self.operationsMax).map { start in
      let pump: Pump =
        switch bytes[start + 3] {
        case 0..<128: .untilIdle
        case 128..<192: .none
        default: .steps(Int(bytes[start + 3] & 7))
        }
      return Operation(
        kind: Kind.allCases[Int(bytes[start]) % Kind.allCases.count], a: Int(bytes[start + 1]),
        b: Int(bytes[start + 2]), pump: pump)
    }
  }

  private static func options(_ byte: UInt8) -> EngineOptions {
    var options = EngineOptions.tiny
    if byte & 3 == 1 || byte & 3 == 2 { options.paddingBytesMax = 0 }
    options.compression =
      switch byte & 3 {
      case 0, 1: .none
      case 2: .lz4
      default: .automatic
      }
    options.syncMode =
      switch byte >> 2 & 3 {
      case 0, 1: .always
      case 2: .interval(.milliseconds(20))
      default: .never
      }
    if byte & 0x10 != 0 { options.segmentBytes *= 2 }
    if byte & 0x20 != 0 { options.reserveBytes = 4096 }
    if byte & 0x40 != 0 { options.batchBytesMax = 512 }
    return options
  }

  // MARK: Seeds

  static func seeds() -> [SeedCorpus.Seed] {
    var seeds: [SeedCorpus.Seed] = []
    var random = SplitMix64(seed: 3)
    for options in 0..<16 {
      let header = [UInt8(options * 5 & 0x7F), UInt8(options)]
      let records = (0..<20).flatMap { _ -> [UInt8] in
        (0..<recordBytes).map { _ in UInt8(truncatingIfNeeded: random.next()) }
      }
      seeds.append(("random-\(options)", header + records))
      // Add one seed per operation kind, which runs that operation after five appends. If `options`
      // is odd, the operation's disk I/O stays pending.
      for kind in Kind.allCases {
        let appends = (0..<5).flatMap { (i: UInt8) -> [UInt8] in
          [Kind.append.rawValue, i * 40, 1, 0]
        }
        let pump: UInt8 = options % 2 == 0 ? 0 : 130
        let rest = [kind.rawValue, 2, 3, pump, Kind.append.rawValue, 9, 0, pump]
        seeds.append(("\(kind)-\(options)", header + appends + rest))
      }
    }
    return seeds
  }
}
