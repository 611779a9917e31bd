#if canImport(FoundationEssentials)
  import FoundationEssentials
#else
  import Foundation
#endif

/// An empty directory in `$TMPDIR` that is removed, with its contents, on deinitialization.
package final class TemporaryDirectory {
  package let path = URL.temporaryDirectory.appending(path: "raftlog-test-\(UUID())").path

  package init() {
    try! FileManager.default.createDirectory(atPath: path, withIntermediateDirectories: false)
  }

  deinit { try? FileManager.default.removeItem(atPath: path) }
}
