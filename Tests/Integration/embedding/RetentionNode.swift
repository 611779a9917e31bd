// One node of a plain replicated log, for test_retention.py. It answers each line of input with one
// line of output.
//
// It takes the options of the programs in Docs/Examples, and `--segment-bytes`.

import RaftLog

#if canImport(Glibc)
  import Glibc
#else
  import Darwin
#endif

let entryBytes = 16 << 10
let entriesPerAppend: UInt64 = 64

/// Returns the entry's number, followed by incompressible bytes that depend on it (SplitMix64).
func payload(_ number: UInt64) -> Bytes {
  var words = [UInt64](repeating: number, count: entryBytes / 8)
  var offset = 1
  while offset < words.count {
    var word = (number << 16 | UInt64(offset)) &* 0x9E37_79B9_7F4A_7C15
    word = (word ^ word >> 30) &* 0xBF58_476D_1CE4_E5B9
    word = (word ^ word >> 27) &* 0x94D0_49BB_1331_11EB
    words[offset] = word ^ word >> 31
    offset += 1
  }
  return words.withUnsafeBytes { Bytes($0) }
}

func number(of entry: LogEntry<Bytes>) -> UInt64 {
  Array(entry.payload.prefix(8)).withUnsafeBytes { $0.loadUnaligned(as: UInt64.self) }
}

/// Appends the entries that are numbered below `count`, each exactly once.
func fill(_ log: ReplicatedLog<Bytes>, to count: UInt64) async throws {
  while true {
    do {
      var last = try await log.bounds.lastIndex
      var next: UInt64 = 0
      for try await entry in log.entries(from: .index(max(last, 1))) {
        (last, next) = (entry.index, number(of: entry) + 1)
      }
      while next < count {
        let numbers = next..<min(next + entriesPerAppend, count)
        last = try await log.append(contentsOf: numbers.map(payload), ifLastIndexIs: last)
          .upperBound
        next = numbers.upperBound
      }
      return
    } catch {
      // A stalled disk can cause an election.
      guard [.notLeader, .unknownOutcome, .unexpectedIndex].contains(error.code) else {
        throw error
      }
    }
  }
}

/// Checks every retained entry, and returns the first number and the one after the last.
func verify(_ log: ReplicatedLog<Bytes>) async throws -> String {
  var numbers: Range<UInt64>?
  for try await entry in log.entries() {
    let expected = numbers?.upperBound ?? number(of: entry)
    guard entry.payload == payload(expected) else { return "error: entry \(entry.index) is wrong" }
    numbers = (numbers?.lowerBound ?? expected)..<expected + 1
  }
  return numbers.map { "\($0.lowerBound) \($0.upperBound)" } ?? "error: the log is empty"
}

func status(of log: ReplicatedLog<Bytes>) async throws -> String {
  guard let status = try await log.status() else { return "status: starting" }
  let voters = status.members.filter(\.suffrage.votes).map(\.id)
  return "status: leader \(status.leader ?? 0), voters \(voters), "
    + "log \(status.compacted + 1)-\(status.last.index)"
}

func execute(_ words: [String], on log: ReplicatedLog<Bytes>) async throws -> String {
  switch words[0] {
  case "retain":
    try await log.setRetention(bytes: Int(words[1]))
    return "done"
  case "fill":
    try await fill(log, to: UInt64(words[1])!)
    return "done"
  case "verify":
    return try await verify(log)
  case "/replace":
    let new = PeerAddress(words[2])!
    try await log.add(new.id, at: new.address, replacing: NodeID(words[1]))
    return try await status(of: log)
  default:
    return try await status(of: log)
  }
}

/// Returns the arguments between an option and the next one.
func values(of option: String) -> [String] {
  Array(CommandLine.arguments.drop { $0 != option }.dropFirst().prefix { !$0.hasPrefix("--") })
}

var configuration = NodeConfiguration(
  id: NodeID(values(of: "--id")[0])!, directory: values(of: "--data")[0], join: values(of: "--join")
)
for member in values(of: "--members").compactMap({ PeerAddress($0) }) {
  configuration.members[member.id] = member.address
}
if let bytes = values(of: "--segment-bytes").first {
  configuration.options.engine.segmentBytes = Int(bytes)!
}

let node = ReplicatedLog(configuration: configuration)
try await node.withRunning {
  while let line = readLine() {
    do {
      print(try await execute(line.split(separator: " ").map(String.init), on: node))
    } catch {
      print("error: \(error)")
    }
    fflush(nil)
  }
}
