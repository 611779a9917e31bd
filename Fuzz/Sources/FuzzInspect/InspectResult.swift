import FuzzSupport
import LogFormat
import LogIO
import LogInspection

/// The result of running a `walinspect` command twice, with and without `--json`.
///
/// The initializers trap unless all of the following are true:
/// - Both runs exit with the same status, and that status is allowed for the command.
/// - A failing command prints output or an error.
/// - Text output contains no ASCII control characters other than newlines. The raw payloads that
///   `salvage` writes are exempt.
/// - Every JSON line is an object whose `format` field matches the command.
struct InspectResult {
  let status: Int32
  /// Standard output without `--json`.
  let textOutput: [UInt8]
  /// Standard output with `--json`, parsed line by line.
  let lines: [JSON]

  /// Runs a read-only command.
  init(_ command: InspectCommandLine, in directories: [String: any StorageDirectory]) {
    self.init(command, textDirectories: directories, jsonDirectories: directories)
  }

  /// Runs a command that may modify the log, using separate directories for the two runs.
  init(
    _ command: InspectCommandLine, textDirectories: [String: any StorageDirectory],
    jsonDirectories: [String: any StorageDirectory]
  ) {
    let plain = InspectionProgram.run(command.arguments, in: textDirectories)
    let json = InspectionProgram.run(command.arguments + ["--json"], in: jsonDirectories)
    status = plain.status
    self.textOutput = plain.output
    lines = Self.parseJSONLines(json.output, of: command)
    expect(
      plain.status == json.status,
      "\(command.arguments) exited with \(plain.status), but with \(json.status) in JSON mode")
    for outcome in [plain, json] { Self.check(outcome, of: command) }
    // `salvage` writes raw payloads, which can contain any byte.
    if command.name != "salvage" { Self.checkText(plain.output, of: command) }
  }

  private static func check(_ outcome: InspectionProgram.RunResult, of command: InspectCommandLine)
  {
    let errors = String(decoding: outcome.errors, as: UTF8.self)
    expect(
      command.allowedStatuses.contains(outcome.status),
      "\(command.arguments) exited with unexpected status \(outcome.status): \(errors)")
    expect(
      outcome.status == 0 || !outcome.output.isEmpty || !outcome.errors.isEmpty,
      "\(command.arguments) exited with \(outcome.status) without printing anything")
    checkText(outcome.errors, of: command)
  }

  /// Checks that the output consists of complete lines of printable UTF-8. Unescaped control
  /// characters from a damaged file could otherwise reach the user's terminal.
  private static func checkText(_ bytes: [UInt8], of command: InspectCommandLine) {
    expect(
      bytes.last ?? 0x0A == 0x0A && bytes.allSatisfy { $0 == 0x0A || ($0 >= 0x20 && $0 != 0x7F) }
        && String(validating: bytes, as: UTF8.self) != nil,
      "\(command.arguments): output is not printable, newline-terminated UTF-8")
  }

  private static func parseJSONLines(_ output: [UInt8], of command: InspectCommandLine) -> [JSON] {
    expect(output.last ?? 0x0A == 0x0A, "\(command.arguments): missing final newline")
    return output.split(separator: 0x0A, omittingEmptySubsequences: false).dropLast().map { line in
      do {
        let object = try JSON(line: line)
        expect(
          object.string("format") == "walinspect.\(command.name)/1",
          "\(command.arguments): unexpected format \(object["format"], default: "none")")
        return object
      } catch {
        fail("\(command.arguments): \(error): \(String(decoding: line, as: UTF8.self))")
      }
    }
  }

  /// Returns the JSON lines with the given `type` field.
  func lines(_ type: String) -> [JSON] { lines.filter { $0.string("type") == type } }
}

/// The fields that identify an entry in `walinspect` output, excluding its payload.
struct EntryKey: Hashable {
  let index: LogIndex
  let term: Term
  /// The name of the entry kind.
  let kind: String
  /// Eight hexadecimal digits.
  let checksum: String
}

extension EntryKey {
  init(_ entry: Entry) {
    let digits = String(entry.checksum, radix: 16)
    self.init(
      index: entry.index, term: entry.term, kind: entry.kind.description,
      checksum: String(repeating: "0", count: 8 - digits.count) + digits)
  }

  /// Returns `nil` if `line` is missing any of the fields.
  init?(_ line: JSON) {
    guard let index = line.integer("index"), let term = line.integer("term"),
      let kind = line.string("kind"), let checksum = line.string("crc")
    else { return nil }
    self.init(index: index, term: term, kind: kind, checksum: checksum)
  }
}
