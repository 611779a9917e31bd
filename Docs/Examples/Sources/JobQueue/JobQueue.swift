import ArgumentParser
import ExampleSupport
import JobStore
import RaftLog
import ServiceLifecycle

@main
struct JobQueue: AsyncParsableCommand {
  static let configuration = CommandConfiguration(
    abstract: "Keeps a job queue in a replicated SQLite database, and runs the jobs on the leader.",
    discussion:
      "Each line of input is `add KEY TASK`, `retry KEY ID`, `count` or a cluster command.")

  @OptionGroup var node: NodeArguments
  @Option(help: "The number of log entries between snapshots.") var snapshotEntries: UInt64 = 10_000

  func run() async throws {
    var configuration = node.configuration
    var snapshots = SnapshotPolicy()
    snapshots.entries = snapshotEntries
    snapshots.entriesKept = snapshotEntries
    configuration.options.snapshots = snapshots

    let jobs = ReplicatedStateMachine(
      try Jobs(directory: node.data), codec: .json, configuration: configuration)

    let worker = jobs.leaderService { leader in
      while true {
        guard let job = try await leader.read({ try await $0.nextJob() }) else {
          try await Task.sleep(for: .milliseconds(100))
          continue
        }
        Console.write("running job \(job.id) in term \(leader.term): \(job.task)")
        let key = "finish/\(job.id)/\(job.retries ?? 0)"
        try await leader.perform(.finish(id: job.id), idempotencyKey: key)
      }
    }

    let console = Console(jobs) { line in
      let words = line.split(separator: " ", maxSplits: 2).map(String.init)
      if words.count == 3, words[0] == "add" {
        let (requestID, task) = (words[1], words[2])
        let id = try await jobs.perform(.add(task: task), idempotencyKey: "add/\(requestID)")
        Console.write("added job \(id)")
      } else if words.count == 3, words[0] == "retry", let id = Int64(words[2]) {
        try await jobs.perform(.retry(id: id), idempotencyKey: "retry/\(words[1])")
        Console.write("retried job \(id)")
      } else if words == ["count"] {
        let count = try await jobs.read { try await $0.waitingCount() }
        Console.write("waiting jobs: \(count)")
      } else {
        Console.write("error: use `add KEY TASK`, `retry KEY ID` or `count`")
      }
    }

    try await ServiceGroup(
      services: [jobs, worker, console],
      gracefulShutdownSignals: [.sigterm, .sigint], logger: configuration.logger
    ).run()
  }
}
