import FuzzSupport
import LogBuffers
import LogFormat

/// Builds the seed corpus by combining each distinct sample segment with several roles.
enum SegmentSeeds {
  static func all() -> [SeedCorpus.Seed] {
    var seen: Set<Bytes> = []
    var seeds: [SeedCorpus.Seed] = []
    for sample in SampleDirectory.all {
      for file in sample.files where file.isSegment && seen.insert(file.bytes).inserted {
        for role: UInt8 in [0, 1, 2, 3, 8, 12] {
          seeds.append(("\(sample.name)-\(file.name)-\(role)", file.bytes.array + [role]))
        }
      }
    }
    return seeds
  }

  /// The header to use if the input's header is invalid. It stands in for the header that recovery
  /// would reconstruct from the manifest.
  static let fallbackHeader: SegmentHeader = {
    for file in SampleDirectory.all[0].files where file.isSegment {
      if let header = try? SegmentHeader(decoding: file.bytes.span) { return header }
    }
    fail("sample has no valid segment")
  }()
}
