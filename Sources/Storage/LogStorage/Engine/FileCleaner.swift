import LogFormat
import LogIO
import LogRecovery

/// Deletes or quarantines files that are no longer part of the log.
///
/// A file stays scheduled until the result of its job is reported, and more files may be scheduled
/// in the meantime.
///
/// Invariant: a segment is scheduled only after the manifest edit that drops it is durable.
struct FileCleaner: ~Copyable {
  private var temporaryFiles: [String] = []
  private var droppedSegments: [SegmentName] = []
  /// Segments to quarantine, oldest first, with the number of the edit that replaced each.
  private var corruptSegments: [(name: SegmentName, edit: UInt64)] = []
  /// The number of files that may still be quarantined during this boot. The limit prevents
  /// recurring corruption from filling the disk.
  private var quarantineSlots = 8
  /// Whether the disk has room for those files.
  var allowsQuarantine = true

  var hasWork: Bool {
    !temporaryFiles.isEmpty || !droppedSegments.isEmpty || !corruptSegments.isEmpty
  }

  // MARK: Scheduling

  mutating func delete(temporaryFile name: String) { temporaryFiles.append(name) }

  mutating func delete(segments names: [SegmentName]) { droppedSegments += names }

  /// Schedules a corrupt segment to be quarantined instead of deleted. Without a slot or room,
  /// the segment stays scheduled for deletion.
  mutating func quarantine(_ name: SegmentName, replacedByEdit edit: UInt64) {
    guard quarantineSlots > 0, allowsQuarantine else { return }
    quarantineSlots -= 1
    droppedSegments.removeAll { $0 == name }
    corruptSegments.append((name, edit))
  }

  /// Returns the next deletion or quarantine job.
  ///
  /// Each job syncs the directories that it changes. Otherwise, a crash could bring back a file
  /// that the manifest already records as deleted.
  func nextTask() -> BackgroundTask? {
    if !temporaryFiles.isEmpty {
      return BackgroundTask(
        work: .deleteTemporaryFiles(temporaryFiles),
        steps: temporaryFiles.map { .remove($0) } + [.syncDirectory(nil)])
    }
    if !droppedSegments.isEmpty {
      return BackgroundTask(
        work: .deleteSegments(droppedSegments),
        steps: droppedSegments.map { .remove($0.description) } + [.syncDirectory(nil)])
    }
    guard let (name, edit) = corruptSegments.first else { return nil }
    let directory = DirectoryEvidence.FileNames.quarantine
    return BackgroundTask(
      work: .quarantine(name),
      steps: [
        .makeDirectory(directory),
        .rename(name.description, to: "\(directory)/\(name).before-edit-\(edit)"),
        .syncDirectory(directory), .syncDirectory(nil),
      ])
  }

  // MARK: Results

  mutating func didDelete(temporaryFiles names: [String]) {
    temporaryFiles.removeAll { names.contains($0) }
  }

  mutating func didDelete(segments names: [SegmentName]) {
    droppedSegments.removeAll { names.contains($0) }
  }

  mutating func didQuarantine() { corruptSegments.removeFirst() }

  /// Stops trying to delete the file on which `step` failed. The other files stay scheduled. If
  /// `step` failed on the directory itself, all of `names` are abandoned.
  mutating func didFailToDelete(temporaryFiles names: [String], at step: DiskStep) {
    let abandoned = Self.files(among: names, affectedBy: step)
    temporaryFiles.removeAll { abandoned.contains($0) }
  }

  /// Stops trying to delete the segment on which `step` failed. The other segments stay scheduled.
  /// If `step` failed on the directory itself, all of `names` are abandoned.
  ///
  /// The manifest still lists an abandoned segment as dropped, so the next recovery tries again to
  /// delete it.
  mutating func didFailToDelete(segments names: [SegmentName], at step: DiskStep) {
    let abandoned = Self.files(among: names.map(\.description), affectedBy: step)
    droppedSegments.removeAll { abandoned.contains($0.description) }
  }

  /// Schedules the deletion of the segment that could not be quarantined. The file is needed only
  /// for diagnosis, so the failure does not poison the log.
  mutating func didFailToQuarantine() {
    droppedSegments.append(corruptSegments.removeFirst().name)
  }

  /// Returns the file that `step` operates on, or all of `names` if it operates on the directory.
  private static func files(among names: [String], affectedBy step: DiskStep) -> [String] {
    step.fileName.map { [$0] } ?? names
  }
}
