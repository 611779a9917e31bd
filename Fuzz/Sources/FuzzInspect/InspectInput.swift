import FuzzSupport

/// A decoded fuzz input, consisting of a damaged directory and the commands to run on it.
struct InspectInput {
  let mutant: DirectoryMutant
  /// The index of the original directory in `SampleDirectory.all`.
  let sampleIndex: Int
  /// Whether a writer holds the directory lock.
  let isLive: Bool
  /// The value of `repair --keep`.
  let keep: String
  /// The commands to run after `verify` and `explain`. For speed, each input runs only one set.
  let commandSet: CommandSet

  enum CommandSet: Equatable {
    case summaries, entries, repair
    /// Inspects a single file without its manifest.
    case file(String)
  }

  init?(_ bytes: [UInt8]) {
    guard let mutant = DirectoryMutant(bytes) else { return nil }
    self.mutant = mutant
    sampleIndex = Int(bytes[0]) % SampleDirectory.all.count
    isLive = bytes[1] & 1 != 0
    keep = bytes[1] & 2 == 0 ? "before" : "after"
    let files = mutant.files
    commandSet =
      switch bytes[1] >> 2 & 3 {
      case 0: .summaries
      case 1: .entries
      case 2: .repair
      default: files.isEmpty ? .repair : .file(files[Int(bytes[1] >> 4) % files.count].name)
      }
  }

  /// Returns the seeds of `FuzzDirectory`, varying the flags to cover every command set.
  static func seeds() -> [SeedCorpus.Seed] {
    DirectoryMutant.seeds().enumerated().map { i, seed in
      var bytes = seed.bytes
      bytes[1] = UInt8(i % 16) | UInt8(i / 16 % 16) << 4
      return (seed.name, bytes)
    }
  }
}
