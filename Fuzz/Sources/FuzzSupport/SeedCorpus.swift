import LogBuffers
import LogIO

#if canImport(Darwin)
  import Darwin
#elseif canImport(Musl)
  import Musl
#else
  import Glibc
#endif

/// Writes the initial inputs of a fuzzer.
///
/// `Fuzz/run.sh` regenerates the seeds before fuzzing. They are built with the production encoders,
/// so they match the current format.
package enum SeedCorpus {
  package typealias Seed = (name: String, bytes: [UInt8])

  /// Implements `LLVMFuzzerInitialize`.
  ///
  /// If the environment variable `FUZZ_SEEDS` is set, writes the seeds to that directory and exits.
  /// Otherwise returns 0.
  package static func writeIfRequested(_ seeds: () -> [Seed]) -> CInt {
    guard let value = unsafe getenv("FUZZ_SEEDS") else { return 0 }
    let path = unsafe String(cString: value)
    do {
      let directory = try POSIXDirectory(path: path, create: true)
      let existing = Set(try directory.list().map(\.name))
      for seed in seeds() {
        if existing.contains(seed.name) { try directory.remove(seed.name) }
        try directory.open(seed.name, .create).write(Bytes(seed.bytes), at: 0)
      }
    } catch {
      fail("failed to write the seed corpus: \(error)")
    }
    exit(0)
  }
}
