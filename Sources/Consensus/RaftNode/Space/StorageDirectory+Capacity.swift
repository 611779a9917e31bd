import LogFormat
package import LogIO
import LogRecovery

extension StorageDirectory {
  /// Returns the number of bytes that the node's files could occupy: their current size plus the
  /// free space. Unlike the free space, the result does not change as these files change.
  ///
  /// Other files in the directory, such as a core dump, do not count, because the node cannot reuse
  /// their space. If most of the disk is free, `estimate` stands for the size of the files, which
  /// avoids a listing.
  package func measureCapacity(estimate: Int) -> Int? {
    let (free, threshold) = (freeBytes, 2 * estimate + 1 << 30)
    guard free < threshold else { return min(Int(clamping: free), .max - estimate) + estimate }
    guard let files = try? list() else { return nil }
    // Take the larger of two measurements, because a file may be deleted during the listing.
    return files.reduce(Int(min(max(free, freeBytes), UInt64(threshold)))) {
      $0 + (isNodeFile($1.name) ? min($1.size, 1 << 48) : 0)
    }
  }

  /// Whether a manifest and all segments have been deleted. A scrub repairs a smaller loss.
  package var hasLostItsLog: Bool {
    do {
      _ = try open(ManifestHeader.names[0], .read)
      return false
    } catch {
      guard error.isNotFound else { return false }
    }
    do {
      return try !list().contains { SegmentName($0.name) != nil }
    } catch {
      return error.isNotFound
    }
  }
}

/// Returns whether a log or a node creates files with this name.
package func isNodeFile(_ name: String) -> Bool {
  SegmentName(name) != nil || SnapshotName(name) != nil
    || DirectoryEvidence.FileNames.isAuxiliaryFile(name)
    || DirectoryEvidence.FileNames.isTemporary(name)
}
