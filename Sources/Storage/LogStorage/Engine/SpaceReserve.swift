import LogFormat
import LogIO
import LogRecovery

/// Manages a file that holds back disk space, so that recovery and compaction can run on a full
/// disk.
///
/// The background lane creates the file. If a manifest rewrite runs out of space, the writer lane
/// deletes the file and retries, because a rewrite must not be abandoned halfway.
struct SpaceReserve: ~Copyable {
  private enum State {
    case missing
    /// Creation failed, and is not retried until segments are deleted.
    case suspended
    case held
    /// The file still exists, and the writer must delete it before continuing.
    case releasing
  }

  static var fileName: String { DirectoryEvidence.FileNames.reserve }

  /// The configured size. Zero disables the reserve.
  let bytes: Int
  private var state: State

  /// Initializes the state from the reserve file that recovery found, if any.
  ///
  /// - Parameters:
  ///   - bytes: The configured size.
  ///   - existingBytes: The size of the file that recovery found. A file of a different size is
  ///     incomplete or was created with other options, so it is recreated.
  init(bytes: Int, existingBytes: Int?) {
    self.bytes = bytes
    state = existingBytes == bytes ? .held : .missing
  }

  var exists: Bool { state == .held || state == .releasing }
  var needsCreation: Bool { state == .missing && bytes > 0 }
  var needsRelease: Bool { state == .releasing }

  // MARK: Creation

  /// The task that creates the reserve. It syncs the file and the directory, so that the reserve
  /// survives a crash and recovery can use its space.
  var creationTask: BackgroundTask {
    let name = Self.fileName
    return BackgroundTask(
      work: .createReserve,
      steps: [.create(name, zeros: bytes), .sync(name), .close(name), .syncDirectory(nil)])
  }

  mutating func didCreate() { state = .held }

  /// Stops attempts to create the file until `resume()`.
  mutating func didFailToCreate() { state = .suspended }

  /// Allows another attempt to create the file, after disk space was freed.
  mutating func resume() {
    if state == .suspended { state = .missing }
  }

  // MARK: Release

  /// Schedules the deletion of the file, which must exist.
  mutating func requestRelease() { state = .releasing }

  /// The steps that delete the reserve and the temporary file of the failed manifest rewrite.
  ///
  /// The last step syncs the directory. A journaling file system might not reuse the freed blocks
  /// until the deletions are durable.
  var releaseSteps: [DiskStep] {
    [.remove(Self.fileName), .remove(ManifestHeader.temporaryName), .syncDirectory(nil)]
  }

  mutating func didRelease() { state = .missing }
}
