import RaftLog
package import SimulatedIO

/// A `HostPlatform` with one event loop, on which each data directory is a `SimulatedDisk`.
package final class SimulatedPlatform: HostPlatform, PoolThread, @unchecked Sendable {
  package let host: SimulatedHost
  package let openGroupsMax = 2
  /// The directories by path, including the host's own.
  package var disks: [String: SimulatedDisk]
  /// The time in nanoseconds before which no work finishes, by the name of a group and its lane.
  package var stalls: [String: [HostLane: UInt64]] = [:]
  /// The limit for the files of all directories, in bytes.
  package var capacity: Int?
  package let path: String
  private let world: SimulatedWorld
  private let tasks: SimulatedTasks

  init(_ id: NodeID, path: String, disks: [String: SimulatedDisk], in environment: TestEnvironment)
  {
    (world, tasks, self.path) = (environment.world, environment.tasks, path)
    host = SimulatedHost(id, in: world)
    self.disks = disks.merging([path: SimulatedDisk()]) { stored, _ in stored }
  }

  package var loops: [any NodeHost] { [host] }
  package func makeThread() -> (any PoolThread)? { self }
  package func exit() {}

  package func run(for lane: HostLane, of group: String, _ work: @escaping @Sendable () -> Void) {
    // The tasks of a killed host must finish. Its disks have been copied.
    guard host.isUp else { return _ = tasks.start { work() } }
    let end = max(world.now, stalls[group]?[lane] ?? 0) + host.randomDuration(of: lane)
    world.schedule(host, at: end, as: .handOff) { [self] in
      let free = capacity.map { disks.values.reduce($0) { $0 - $1.usedBytes } }
      for disk in disks.values { disk.capacity = free.map { $0 + disk.usedBytes } }
      work()
    }
  }

  package var root: any StorageDirectory { disks[path]! }

  package func list() throws -> [String] {
    let directories = disks.keys.filter { $0.hasPrefix(path + "/") }
    return try (root.list().map(\.name) + directories.map { String($0.dropFirst(path.count + 1)) })
      .sorted()
  }

  package func directory(at path: String, create: Bool) -> (any StorageDirectory)? {
    if create, disks[path] == nil { disks[path] = SimulatedDisk() }
    return disks[path]
  }

  package func canMove(_ path: String) -> Bool { true }

  package func move(_ path: String, to destination: String) {
    let disk = disks.removeValue(forKey: path)
    disks[destination] = disk
  }

  package func remove(_ path: String) { disks[path] = nil }
}
