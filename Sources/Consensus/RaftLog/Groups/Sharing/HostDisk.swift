import Logging
import Synchronization

/// Manages a host's directory. Except for `path`, `problem` and `has`, its members block.
///
///     HOST, LOCK           the format, the host's ID, and the lock for all groups
///     JOINED, REMOVED      exist once the host knows that it is a member, or was removed
///     STALE                exists from the detection of a rollback until the host has caught up
///     probe, reserve       a sector that tests the disk, and space for deletions
///     directory/           the log of the directory group
///     NAME@GENERATION/     the log of a group
///     NAME@GENERATION.*    the application's files for that group
///     NAME@GENERATION~/    a log that is being deleted
final class HostDisk: Sendable {
  enum Marker: String { case joined = "JOINED", removed = "REMOVED", rolledBack = "STALE" }

  let floor: DiskFloor
  private let platform: any HostPlatform
  private let configuration: HostConfiguration
  private let logger: Logger
  private let state = Mutex<(lock: (any DirectoryLock)?, problem: String?)>((nil, nil))
  private let markers = Mutex<[Marker]>([])
  private var root: any StorageDirectory { platform.root }

  init(_ configuration: HostConfiguration, on platform: any HostPlatform, logger: Logger) {
    (self.configuration, self.platform, self.logger) = (configuration, platform, logger)
    floor = DiskFloor(bytes: configuration.reserveBytes / 8)
  }

  /// The error of the last probe.
  var problem: String? { state.withLock { $0.problem } }

  func path(of group: GroupIdentity) -> String { "\(configuration.directory)/\(group)" }

  /// Locks the directory, and returns the groups that have files in it, oldest first.
  func open() throws -> [GroupIdentity] {
    let (name, path) = (POSIXDirectory.hostFileName, configuration.directory)
    var names = try platform.list()
    if !names.contains(name), names.contains(where: ManifestHeader.names.contains) {
      throw LogError(.foreign, "\(path) contains a single log; give the host its own directory")
    }
    let lock = try LogError.wrapping { try root.lock() }
    state.withLock { $0.lock = lock }
    names = try platform.list()
    let expected = POSIXDirectory.hostFileContents(id: configuration.id)
    if !names.contains(name) {
      var executor = DiskExecutor(directory: root)
      try executor.run([
        .create("probe", zeros: 0), .write("probe", Bytes(expected), at: 0), .sync("probe"),
        .rename("probe", to: name),
      ])
    }
    // This also makes a rename durable whose process was killed.
    try root.sync(nil)
    let found = try root.open(name, .read).read(100, at: 0).text
    guard found == expected else {
      throw LogError(
        .foreign,
        "\(path)/\(name) contains \(found.debugDescription) instead of "
          + "\(expected.debugDescription); start each host with its own directory, or delete that "
          + "file if it is corrupt")
    }
    markers.withLock { $0 = names.compactMap(Marker.init) }
    for name in names where name.hasSuffix("~") {
      if let group = GroupIdentity(String(name.dropLast())) { try purge(group) }
    }
    return names.compactMap(GroupIdentity.init).sorted { $0.generation < $1.generation }
  }

  func has(_ marker: Marker) -> Bool { markers.withLock { $0.contains(marker) } }

  /// The syncs keep the marker after a power failure, when no other host may be reachable.
  func set(_ marker: Marker) throws {
    guard !has(marker) else { return }
    var executor = DiskExecutor(directory: root)
    let name = marker.rawValue
    try executor.run([.create(name, zeros: 0), .sync(name), .syncDirectory(nil)])
    markers.withLock { $0.append(marker) }
  }

  func clear(_ marker: Marker) throws {
    guard has(marker) else { return }
    var executor = DiskExecutor(directory: root)
    try executor.run([.remove(marker.rawValue), .syncDirectory(nil)])
    markers.withLock { $0.removeAll { $0 == marker } }
  }

  func close() { state.withLock { $0.lock.take()?.release() } }

  /// Deletes a replica, and returns whether it existed. The rename is the commit point.
  func delete(_ group: GroupIdentity) throws -> Bool {
    let exists = try platform.directory(at: path(of: group), create: false) != nil
    if exists { try platform.move(path(of: group), to: path(of: group) + "~") }
    try purge(group)
    return exists
  }

  private func purge(_ group: GroupIdentity) throws {
    // The log sorts last, so an interrupted purge is repeated.
    let (files, log) = ("\(group).", "\(group)~")
    for name in try platform.list() where name.hasPrefix(files) || name == log {
      do {
        try platform.remove("\(configuration.directory)/\(name)")
      } catch {
        logger.error("cannot remove a file of a deleted replica", metadata: ["error": "\(error)"])
      }
    }
  }

  /// Tests the disk on behalf of the sleeping groups, and creates or releases the reserve.
  func probe() {
    var executor = DiskExecutor(directory: root)
    var problem: String?
    let (free, reserve) = (root.freeBytes, configuration.reserveBytes)
    do {
      if floor.takeRefusedRecovery() || free < 2 * floor.bytes {
        try executor.run(.remove("reserve"))
      } else {
        let size = (try? root.open("reserve", .read).size()) ?? 0
        let wanted = min(reserve, (Int(clamping: free) - 2 * floor.bytes) / 8 + size / 8)
        if wanted == reserve ? size != reserve : wanted > 2 * size {
          try executor.run(.create("reserve", zeros: wanted))
        }
      }
      if (try? root.open("probe", .read)) == nil { try executor.run(.create("probe", zeros: 0)) }
      try executor.run([.write("probe", [1], at: 0), .sync("probe")])
    } catch {
      if LogError(error).code != .diskFull, !error.isOutOfDescriptors { problem = "\(error)" }
    }
    state.withLock { $0.problem = problem }
  }
}
