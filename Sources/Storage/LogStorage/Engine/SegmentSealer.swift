import LogBuffers
import LogFormat
import LogIO

/// Writes the footers of ended segments, oldest first.
///
/// Invariant: a segment is tracked from the time it ends until the manifest records its seal or
/// drops it. During that time, readers get its batch index from here instead of from the file.
struct SegmentSealer: ~Copyable {
  private struct Segment {
    enum State {
      case needsFooter
      /// The footer is durable, but the manifest does not record the seal yet.
      case footerWritten
      /// The file disappeared. A scrub reports the missing file, so that a cluster node can fetch
      /// the entries from its peers.
      case fileMissing
    }

    let record: SegmentRecord
    let footer: SegmentFooter
    var state = State.needsFooter
  }

  private var segments: [Segment] = []
  private var isSuspended = false

  var hasWork: Bool { nextIndex != nil }

  /// Returns the batch index of a segment, or `nil` if the segment is not tracked.
  func batches(of uid: UID) -> [BatchLocation]? {
    index(of: uid).map { segments[$0].footer.batches }
  }

  /// Returns whether a segment can never be sealed because its file is missing.
  func isFileMissing(_ uid: UID) -> Bool {
    segments.contains { $0.record.uid == uid && $0.state == .fileMissing }
  }

  /// Schedules writing the footer of a segment that has just ended.
  mutating func enqueue(_ record: SegmentRecord, footer: SegmentFooter) {
    segments.append(Segment(record: record, footer: footer))
  }

  func nextTask(group: UID) -> BackgroundTask? {
    guard let index = nextIndex else { return nil }
    let segment = segments[index]
    let name = segment.record.fileName
    let footer = segment.footer.encoded(header: segment.record.header(group: group))
    let size = segment.footer.offset + footer.count
    // The first sync makes the footer durable before the file is trimmed. The second makes the new
    // size durable before the manifest records it.
    return BackgroundTask(
      work: .seal(segment.record.uid, SegmentSeal(size: size, digest: segment.footer.digest)),
      steps: [
        .write(name, footer, at: segment.footer.offset), .sync(name),
        .truncate(name, to: size), .sync(name), .close(name),
      ])
  }

  /// Records that the footer of a segment is durable.
  ///
  /// - Returns: `false` if the segment was dropped while the job was in flight.
  mutating func didWriteFooter(of uid: UID) -> Bool {
    guard let index = index(of: uid) else { return false }
    segments[index].state = .footerWritten
    return true
  }

  mutating func didFindFileMissing(_ uid: UID) {
    if let index = index(of: uid) { segments[index].state = .fileMissing }
  }

  /// Stops writing footers until `resume()`.
  mutating func didRunOutOfSpace() { isSuspended = true }

  /// Continues writing footers, after disk space was freed.
  mutating func resume() { isSuspended = false }

  /// Stops tracking the segments that `manifest` records as sealed or no longer contains.
  mutating func didCommit(_ manifest: ManifestState) {
    segments.removeAll { segment in
      guard let record = manifest.segments.last(where: { $0.uid == segment.record.uid }) else {
        return true
      }
      return record.seal != nil
    }
  }

  private var nextIndex: Int? {
    // Return early in the common case that there is nothing to seal, because the driver evaluates
    // this property after each request.
    guard !segments.isEmpty, !isSuspended else { return nil }
    return segments.firstIndex { $0.state == .needsFooter }
  }

  private func index(of uid: UID) -> Int? { segments.firstIndex { $0.record.uid == uid } }
}
