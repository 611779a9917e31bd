import ExampleSupport
import Foundation
import RaftLog
import ServiceLifecycle

/// Prints the entries of a log, and resumes after the last printed entry when it restarts.
///
/// The consumer saves its cursor after it prints an entry, so a crash can repeat that entry.
struct Consumer: Service {
  let log: ReplicatedLog<Bytes>
  let cursorPath: String

  func run() async throws {
    let saved = try? String(contentsOfFile: cursorPath, encoding: .utf8)
    var start = saved.flatMap { LogIndex($0) }.map(ReadPosition.after) ?? .earliest
    while true {
      do {
        for try await entry in log.follow(from: start) {
          Console.write("entry \(entry.index): \(entry.payload.text)")
          try "\(entry.index)".write(toFile: cursorPath, atomically: true, encoding: .utf8)
        }
        return  // The service group is shutting down.
      } catch let error as ReplicatedLogError where error.code == .trimmed {
        Console.write("skipped entries that are no longer retained")
        start = .earliest
      }
    }
  }
}
