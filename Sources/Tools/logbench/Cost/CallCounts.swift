// CallCounts: what a program did, as callgrind has written it down: instructions, and who was called how often.
//
//   fn=(12) malloc          a function, by its number from then on
//   cfn=(7) swift_retain    whom it calls
//   calls=40 0              how often
//   summary: 123456 78 9    instructions and system calls altogether, and the time that those took

import RaftLogToolSupport

struct CallCounts {
  private(set) var instructions = 0
  private(set) var systemCalls = 0
  /// What the program has counted itself.
  private var told: [String: Int] = [:]
  private var calls: [String: Int] = [:]

  /// - Parameter lines: of the file.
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
        // The stub of a function has its name, too.
        calls[String(callee), default: 0] += Int(line.dropFirst(6).prefix { $0 != " " }) ?? 0
      } else if line.hasPrefix("summary: ") {
        let sums = line.dropFirst(9).split(separator: " ").map { Int($0) ?? 0 }
        (instructions, systemCalls) = (sums[0], sums.count > 1 ? sums[1] : 0)
      }
    }
  }

  func calls(of functions: [String]) -> Int { functions.reduce(0) { $0 + (calls[$1] ?? 0) } }
  func told(_ name: String) -> Int { told[name] ?? 0 }
}

extension CallCounts {
  /// Counts what a piece of work does, in a process of its own.
  ///
  /// - Parameter program: this one, without what only a debugger reads: valgrind does not know all of that.
  static func of(
    _ work: CostWork, entries: Int, _ program: String, in workspace: Workspace
  ) throws -> CallCounts {
    let (file, data) = (workspace.file("counts"), try workspace.directory("data"))
    let output = try Child.output(
      of: [
        // What is in a dictionary lies in the same order each time.
        "SWIFT_DETERMINISTIC_HASHING=1", "SWIFT_BACKTRACE=enable=no", "valgrind", "-q",
        "--tool=callgrind", "--collect-systime=yes", "--callgrind-out-file=\(file)", program,
        CostOnce.name, work.rawValue,
        "\(entries)", data,
      ], program: "/usr/bin/env")
    var counts = CallCounts(try TextFile.read(file).split(separator: "\n"))
    guard counts.instructions > 0 else { throw ChildError(reason: "valgrind counted nothing") }
    for line in output.split(separator: "\n") {
      let words = line.split(separator: " ")
      if words.count == 2, let number = Int(words[1]) { counts.told[String(words[0])] = number }
    }
    return counts
  }
}
