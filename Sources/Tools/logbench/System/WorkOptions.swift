// WorkOptions: where a command measures, and how it prints what it finds.
//
// What must always hold: what was made on the way is gone when the command ends, however it does.

import ArgumentParser

struct WorkOptions: ParsableArguments {
  @Option(
    help: "Where to work; what is made there is removed. (default: a new directory in this one)")
  var data: String?

  @Flag(help: "Print a JSON object a line.")
  var json = false

  @Option(help: "Seconds to wait until others leave the machine alone, at most.")
  var patience = 30.0

  func validate() throws {
    guard patience >= 0 else { throw ValidationError("--patience takes 0 or more.") }
  }

  /// Runs a command's work; an error becomes a line on standard error and a status.
  ///
  /// - Parameter isTimed: false for what is the same on a busy machine.
  func run(isTimed: Bool = true, _ body: (Workspace) throws -> Void) throws {
    try exiting {
      let workspace = try Workspace(data)
      defer { workspace.remove() }
      workspace.removeWhenInterrupted()
      if isTimed { Quiet.waitForOthers(workspace, atMost: patience) }
      try body(workspace)
    }
  }
}
