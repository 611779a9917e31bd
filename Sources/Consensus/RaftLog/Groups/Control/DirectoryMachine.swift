import Synchronization

/// The state machine of the directory group, which passes each change on to its host.
struct DirectoryMachine: StateMachine, InitiallyEmpty {
  struct Output: Codable, Sendable {
    var code: String?, message: String?
    /// The generation of the command's group.
    var generation: UInt64?
  }

  let runtime: HostRuntime

  static func freesSpace(_ command: GroupDirectory.Command) -> Bool {
    if case .create = command { false } else { true }
  }

  func apply(_ command: GroupDirectory.Command, context: CommandContext) -> Output {
    do {
      try runtime.directory.withLock { (directory) throws(GroupError) in
        try directory.apply(command)
      }
    } catch {
      return Output(code: error.code.description, message: error.message)
    }
    switch command {
    case .create(let name, _, _, _), .change(let name, _, _):
      runtime.directoryDidChange(name)
      return Output(generation: runtime.directory.withLock { $0.records[name]?.generation })
    default:
      runtime.directoryDidChange(nil)
      return Output()
    }
  }

  func snapshot() -> StateCapture {
    let directory = runtime.directory.withLock { $0 }
    return { try $0.write(LogCodec.json(GroupDirectory.self).encode(directory)) }
  }

  func restore(from reader: inout StateReader) throws {
    let directory = try LogCodec.json(GroupDirectory.self).decode(reader.readAll())
    runtime.directory.withLock { $0 = directory }
    runtime.directoryDidChange(nil)
  }
}
