import ArgumentParser
import RaftSimulation

/// The `raftlog-sim images` command, which exports crash images for testing the command-line tools.
struct ImagesCommand: ParsableCommand {
  static let configuration = CommandConfiguration(
    commandName: "images",
    abstract: "Writes simulated crash images to real directories.",
    discussion: """
      Runs random operation sequences, as `storage` does, and saves a sample of the resulting \
      crash images. The sample includes crashes during recovery and clean shutdowns. The default \
      seeds are 1-20.

      Each image goes in a numbered directory such as 00001. The file 00001.expected starts with \
      these lines:
        verify N      the exit status of `walinspect verify`
        read N        the exit status of `raftlog read`
        next I T      the index and term of the next entry from `raftlog append`
        from ...      the seed, the operations and how the log stopped
      The rest of the file is the expected output of `raftlog read --json`, both before and after \
      recovery.
      """)

  @Option(help: "The output directory. It must not already contain images.")
  var to: String

  @OptionGroup var seedOptions: SeedOptions

  @Option(help: "Sample one in this many crash points.")
  var every: UInt64 = 50

  @Option(help: "The number of images to write.")
  var count = 200

  func validate() throws {
    try requireAtLeastOne(every, "--every")
    guard (1...99_999).contains(count) else {
      throw ValidationError("--count must be between 1 and 99999, got \(count).")
    }
  }

  func run() throws {
    let writer = try ImageWriter(path: to, count: count)
    let report = writer.run(seeds: seedOptions.range(defaultLast: 20), every: every)
    for failure in report.failures { print("FOUND \(failure)") }
    if let failure = writer.failure { throw failure }
    let counts = CrashOrigin.allCases.map { "\($0.rawValue) \(writer.written[$0, default: 0])" }
    print("\(writer.count) images: \(counts.joined(separator: ", "))")
    guard report.failures.isEmpty else { throw ExitCode(1) }
    guard writer.count == count else {
      print("wrote only \(writer.count) of \(count) images; use more seeds or a lower --every")
      throw ExitCode(1)
    }
  }
}
