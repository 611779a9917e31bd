import RaftLogToolSupport

/// The instruction and call counts parsed from a callgrind output file.
///
/// The parser uses these lines:
///
///     fn=(12) malloc          the caller; later lines abbreviate it to "(12)"
///     cfn=(7) swift_retain    the callee
///     calls=40 0              the number of calls
///     summary: 123456 78 9    total instructions, system calls and system call time
struct CallCounts {
  private(set) var instructions = 0
  private(set) var systemCalls = 0
  /// The counters that the profiled process printed itself, by name.
  private var reported: [String: Int] = [:]
  private var calls: [String: Int] = [:]

  init(_ lines: some Sequence<Substring>) {
    var names: [Substring: Substring] = [:]
    func name(_ text: Substring) -> Substring {
      guard let end = text.firstIndex(of: ")") else { return text }
      let rest = text[end...].dropFirst(2)
      if !rest.isEmpty { names[text[...end]] = rest }
      return names[text[...end]] ?? text
    }
    var (caller, callee) = (Substring(), Substring())
    for line in lines {
      if line.hasPrefix("fn=") {
        caller = name(line.dropFirst(3))
      } else if line.hasPrefix("cfn=") {
        callee = name(line.dropFirst(4))
      } else if line.hasPrefix("calls="), caller != callee {
        // Self-calls are skipped. A PLT stub has the same name as its target, so each call through
        // a stub would otherwise be counted twice.
        calls[String(callee), default: 0] += Int(line.dropFirst(6).prefix { $0 != " " }) ?? 0
      } else if line.hasPrefix("summary: ") {
        let sums = line.dropFirst(9).split(separator: " ").map { Int($0) ?? 0 }
        (instructions, systemCalls) = (sums[0], sums.count > 1 ? sums[1] : 0)
      }
    }
  }

  func calls(of functions: [String]) -> Int { functions.reduce(0) { $0 + (calls[$1] ?? 0) } }
  func reported(_ name: String) -> Int { reported[name] ?? 0 }
}

extension CallCounts {
  /// Runs a workload in a child process under callgrind.
  ///
  /// `program` is the path of a copy of `logbench` that has been stripped, because valgrind cannot
  /// parse some of its debug information.
  static func profile(
    _ workload: CostWorkload, entries: Int, _ program: String, in workspace: Workspace
  ) throws -> CallCounts {
    let (file, data) = (workspace.freshPath("counts"), try workspace.makeDirectory("data"))
    let output = try ProcessRunner.output(
      of: [
        // Deterministic hashing gives dictionaries the same order in every run.
        "SWIFT_DETERMINISTIC_HASHING=1", "SWIFT_BACKTRACE=enable=no", "valgrind", "-q",
        "--tool=callgrind", "--collect-systime=yes", "--callgrind-out-file=\(file)", program,
        CostOnce.name, workload.rawValue,
        "\(entries)", data,
      ], program: "/usr/bin/env")
    var counts = CallCounts(try TextFile.read(file).split(separator: "\n"))
    guard counts.instructions > 0 else {
      throw BenchmarkError(reason: "the callgrind output contains no instruction count")
    }
    for line in output.split(separator: "\n") {
      let fields = line.split(separator: " ")
      if fields.count == 2, let number = Int(fields[1]) {
        counts.reported[String(fields[0])] = number
      }
    }
    return counts
  }
}
