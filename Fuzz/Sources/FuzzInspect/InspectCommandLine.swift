/// A `walinspect` invocation and its allowed exit statuses.
struct InspectCommandLine {
  let name: String
  let arguments: [String]
  let allowedStatuses: Set<Int32>

  /// The statuses that any command may return: success (0), corrupt (2), lost (3), refused (4), I/O
  /// error (5) and log not found (66).
  private static let commonStatuses: Set<Int32> = [0, 2, 3, 4, 5, 66]

  private init(_ arguments: [String], alsoAllowing statuses: Set<Int32> = []) {
    name = arguments[0]
    self.arguments = arguments
    self.allowedStatuses = Self.commonStatuses.union(statuses)
  }

  static func verify(_ path: String) -> InspectCommandLine {
    InspectCommandLine(["verify", path], alsoAllowing: [1])
  }

  static func explain(_ path: String) -> InspectCommandLine {
    InspectCommandLine(["explain", path])
  }

  static func salvage(_ path: String) -> InspectCommandLine {
    InspectCommandLine(["salvage", path, "--to", "-"])
  }

  static func dump(_ path: String) -> InspectCommandLine {
    InspectCommandLine(["dump", path, "--payload"])
  }

  static func diff(_ a: String, _ b: String) -> InspectCommandLine {
    InspectCommandLine(["diff", a, b], alsoAllowing: [1])
  }

  static func planRepair(_ path: String, keep: String) -> InspectCommandLine {
    InspectCommandLine(["repair", path, "--keep", keep])
  }

  /// Returns a `repair --apply` command that accepts the loss of any entries. Exit status 6
  /// (directory locked) is allowed only if `isLocked` is set.
  static func applyRepair(_ path: String, keep: String, isLocked: Bool) -> InspectCommandLine {
    InspectCommandLine(
      ["repair", path, "--keep", keep, "--accept-loss", "1-", "--apply"],
      alsoAllowing: isLocked ? [6] : [])
  }

  /// Returns the summary commands, for which only the exit status and output format are checked.
  static func summaries(_ path: String) -> [InspectCommandLine] {
    let commands = [["ls"], ["ls", "--deep"], ["stat"], ["stat", "--deep"], ["terms"]]
    return commands.map { InspectCommandLine($0 + [path]) }
  }
}
