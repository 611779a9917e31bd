/// The event loops, threads and files of a `GroupHost`, which a simulation replaces.
///
/// The methods for files block. A change is durable when they return, except for `remove`.
package protocol HostPlatform: AnyObject, Sendable {
  /// One host for each event loop, whose lanes are unused. The first has the connections, and the
  /// groups share the others, so that an overload does not delay the heartbeats.
  var loops: [any NodeHost] { get }
  /// The number of groups that may keep their files open between two operations.
  var openGroupsMax: Int { get }
  /// Starts a thread, or returns nil if the system has none left.
  func makeThread() -> (any PoolThread)?

  /// The host's own directory.
  var root: any StorageDirectory { get }
  /// Returns the sorted names of the files and directories in `root`.
  func list() throws -> [String]
  /// Returns a directory that holds no descriptor while unused, or nil if it does not exist.
  func directory(at path: String, create: Bool) throws -> (any StorageDirectory)?
  /// Returns whether `move` can take an existing directory.
  func canMove(_ path: String) throws -> Bool
  /// Moves a directory within `root`, or into it.
  func move(_ path: String, to destination: String) throws
  /// Deletes a file, or a directory with its contents.
  func remove(_ path: String) throws
}

/// A thread of a `LanePool`.
package protocol PoolThread: Sendable {
  /// Runs `work` later. Only a simulation uses the other parameters.
  func run(for lane: HostLane, of group: String, _ work: @escaping @Sendable () -> Void)
  func exit()
}
