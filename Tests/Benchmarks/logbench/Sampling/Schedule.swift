import ArgumentParser

/// The number of rounds in a benchmark, and the duration of each sample.
struct Schedule {
  let seconds: Double
  let rounds: Int

  var nanoseconds: UInt64 { UInt64(seconds * 1e9) }

  func validate() throws {
    guard seconds > 0, seconds <= 600, (1...1000).contains(rounds) else {
      throw ValidationError(
        "--seconds must be greater than 0 and at most 600, and --rounds between 1 and 1000.")
    }
  }
}
