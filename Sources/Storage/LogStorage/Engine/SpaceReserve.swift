import LogFormat
import LogIO
import LogRecovery

/// Manages a file that holds back disk space, so that recovery and compaction can run on a full
/// disk.
///
/// The background lane creates the file. If a manifest rewrite or a deletion runs out of space, the
/// writer lane deletes the file and retries. The reserve then takes back what is left, before
/// another process does.
struct SpaceReserve: ~Copyable {
  private enum State {
    case missing
    /// Creation failed, and is not retried until segments are deleted.
    case suspended
    case held
    /// The file still exists, and the writer must delete it before continuing.
    case releasing
    /// The file is deleted, and its space belongs to the next manifest edit.
    case lent
  }

  static var fileName: String { DirectoryEvidence.FileNames.reserve }

  /// The configured size. Zero disables the reserve.
  let bytes: Int
  /// The size of the file, or of the next attempt to create it.
  private(set) var fileBytes: Int
  /// Whether the file has not had its configured size since it was released.
  private(set) var isOwedSpace = false
  private var state: State

  /// Initializes the state from the reserve file that recovery found, if any.
  ///
  /// - Parameters:
  ///   - bytes: The configured size.
  ///   - existingBytes: The size of the file that recovery found. A file of a different size is
  ///     incomplete or was created with other options, so it is recreated.
  ///   - takesRemainder: Whether a missing file takes what is left, if it does not fit.
  init(bytes: Int, existingBytes: Int?, takesRemainder: Bool) {
    (self.bytes, fileBytes, isOwedSpace) = (bytes, bytes, takesRemainder && existingBytes != bytes)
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
      steps: [.create(name, zeros: fileBytes), .sync(name), .close(name), .syncDirectory(nil)])
  }

  mutating func didCreate() { (state, isOwedSpace) = (.held, fileBytes < bytes) }

  /// Stops attempts to create the file until `resume()`.
  mutating func didFailToCreate() { (state, fileBytes, isOwedSpace) = (.suspended, bytes, false) }

  mutating func didRunOutOfSpace() {
    fileBytes = fileBytes / Layout.page * 7 / 8 * Layout.page
    if !isOwedSpace || fileBytes == 0 { didFailToCreate() }
  }

  /// Recreates a reduced file, once the disk has room for new entries again.
  mutating func restoreSize() {
    if state == .held, isOwedSpace { (state, fileBytes) = (.missing, bytes) }
  }

  /// Allows another attempt to create the file, after disk space was freed.
  mutating func resume() {
    if state == .suspended { state = .missing }
  }

  // MARK: Release

  /// Schedules the deletion of the file. It must not be in the middle of its creation.
  mutating func requestRelease() { state = .releasing }

  /// The steps that delete the reserve and the temporary file of the failed manifest rewrite.
  ///
  /// The last step syncs the directory. A journaling file system might not reuse the freed blocks
  /// until the deletions are durable.
  var releaseSteps: [DiskStep] {
    [.remove(Self.fileName), .remove(ManifestHeader.temporaryName), .syncDirectory(nil)]
  }

  mutating func didRelease() { (state, isOwedSpace) = (.lent, true) }

  mutating func didCommitEdit() {
    if state == .lent { state = .missing }
  }
}
