package import ArgumentParser
package import LogArchive

/// The `--history` option, which selects one of the histories in an archive.
package struct HistoryOption: ParsableArguments {
  @Option(
    help: .init(
      "The side of a forked archive to use, as shown by `walinspect ls`.",
      valueName: "id"))
  package var history: String?

  package var value: ArchiveHistory? { history.flatMap { ArchiveHistory($0) } }

  package init() {}

  package func validate() throws {
    if history != nil, value == nil {
      throw ValidationError("--history must be an ID that `walinspect ls` shows for the archive.")
    }
  }
}
