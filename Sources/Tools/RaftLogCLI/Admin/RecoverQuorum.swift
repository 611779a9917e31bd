// raftlog recover-quorum: a group whose majority is gone for good goes on from one of its members.
//
// What must always hold: the old directory stays as it is, and the new one has its name only when it is whole.

import ArgumentParser
import LogFormat
import LogIO
import LogStorage
import Logging
import Raft
import RaftLog
import RaftLogToolSupport
import RaftNode
import SystemPackage

struct RecoverQuorum: ParsableCommand {
  static let configuration = CommandConfiguration(
    commandName: "recover-quorum",
    abstract: "Has a group that lost its majority for good go on from one of its members.",
    discussion: """
      Stop all nodes that are left, and run this on the directory of each: it says what that has, and changes \
      nothing. Take the one whose last entry has the highest term, and of several the one with the most entries, and \
      run it there again with --into and a new directory. What only the lost members had is lost. Never start one \
      of the old group again.
      """)

  @OptionGroup var data: DataOptions

  @Option(
    help:
      "Write the first member of the new group into this directory, which is not there yet.")
  var into: String?

  @Option(help: "Where its peers reach it: HOST:PORT; where they did before unless this is given.")
  var address: String?

  func validate() throws {
    if let address, PeerAddress.hostAndPort(address) == nil {
      throw ValidationError("--address takes HOST:PORT, such as 10.0.0.2:7001.")
    }
    if let into, FilePath(into).lexicallyNormalized().lastComponent?.kind != .regular {
      throw ValidationError("--into takes a directory by its name, such as /var/lib/raftlog.new.")
    }
  }

  func run() throws {
    try exiting {
      let directory = try POSIXDirectory(path: data.path)
      guard try !directory.isLocked() else {
        throw Failure(.locked, "\(data.path) is locked: stop its node first")
      }
      let lock = into == nil ? nil : try Self.lock(directory)
      defer { lock?.release() }
      let old = try QuorumRecovery(from: directory)
      guard let own = old.members.members.first(where: { $0.incarnation == old.incarnation }) else {
        throw Failure(
          .refused,
          "\(data.path) is no member's of its group any more: take the directory of one that is")
      }
      describe(old, own)
      guard let into else {
        print("nothing was changed; with --into DIRECTORY a new group begins with this")
        return .clean
      }
      let place = address ?? own.address
      let target = FilePath(into).lexicallyNormalized()
      let group = try found(old, own, at: place, in: target)
      print(
        """
        group \(group) is in \(target). Start it, with its other options as before:
          raftlog serve --id \(own.id) --data \(target) --peers \(own.id)=\(place) --client HOST:PORT
        Start new nodes with empty directories and --join \(place), then add them: raftlog members add
        """)
      return .clean
    }
  }

  /// Nobody writes to it meanwhile; nor does anybody to a disk that was saved and takes no writes.
  private static func lock(_ directory: POSIXDirectory) throws -> (any DirectoryLock)? {
    do {
      return try directory.lock()
    } catch  where error.errno == .readOnlyFileSystem {
      return nil
    }
  }

  private func describe(_ old: QuorumRecovery, _ own: Member) {
    let others = old.members.members.filter { $0.id != own.id }.map { "\($0.id) at \($0.address)" }
    let members = ["\(own.id) with \(data.path)"] + others
    print(
      """
      member              \(own.id) of group \(old.group)
      last entry          \(old.last.index), of term \(old.last.term)
      as a snapshot       \(old.snapshot.index) of them
      handed on           all of them, whether they were committed or not
      lost                entries from \(old.last.index + 1) on, if the others had any: nobody here can say
      never start again   \(members.joined(separator: ", "))
      """)
  }

  /// A node that is started in the place of a directory that is not whole yet would begin a group without an entry.
  static func expectNoDraft(of path: String) throws {
    let draft = "\(FilePath(path).lexicallyNormalized())\(Self.draftSuffix)"
    guard (try? POSIXDirectory(path: path)) == nil, (try? POSIXDirectory(path: draft)) != nil else {
      return
    }
    throw Failure(
      .usage, "\(draft) is all that there is of \(path): delete it, and run recover-quorum again")
  }

  private static let draftSuffix = ".unfinished"

  /// Writes the new directory beside its place, and puts it there in the end.
  private func found(
    _ old: QuorumRecovery, _ own: Member, at place: String, in target: FilePath
  ) throws -> UID {
    let parent = target.removingLastComponent().string
    let around = try POSIXDirectory(path: parent.isEmpty ? "." : parent, create: true)
    let name = target.lastComponent!.string
    guard try !around.list().contains(where: { $0.name == name }) else {
      throw Failure(.usage, "\(target) is there already: choose a name that is not")
    }
    let unfinished = name + Self.draftSuffix
    let draft = try POSIXDirectory(path: "\(around.path)/\(unfinished)", create: true)
    guard try draft.list().isEmpty else {
      throw Failure(
        .usage, "\(draft.path) is left from a run that was interrupted: delete it first")
    }
    let lock = try draft.lock()
    defer { lock.release() }
    let group = try write(old, own, at: place, in: draft)
    try around.rename(unfinished, to: name)
    try around.sync(nil)
    return group
  }

  private func write(
    _ old: QuorumRecovery, _ own: Member, at place: String, in draft: POSIXDirectory
  ) throws -> UID {
    let progress = ProgressLine("writing the new log")
    let (first, last) = (old.snapshot.index, old.last.index)
    var logger = Logger(label: "raftlog") { StreamLogHandler.standardError(label: $0) }
    // The target is expected to be empty, which recovery reports at level `info`.
    logger.logLevel = .notice
    return try old.found(
      own.id, at: place, in: draft, options: NodeOptions(), seed: .random(in: 0 ... .max),
      reporter: StorageReporter(logger)
    ) { progress.show(Int($0 - first), of: Int(last - first)) }
  }
}
