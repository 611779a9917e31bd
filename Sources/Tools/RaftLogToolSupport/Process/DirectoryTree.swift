// DirectoryTree: a directory with all that is in it.

#if canImport(Darwin)
  import Darwin
#elseif canImport(Musl)
  import Musl
#else
  import Glibc
#endif

import SystemPackage

package enum DirectoryTree {
  /// Who still makes files in a directory that is being removed does so a few times at most.
  private static let attemptsMax = 100

  /// Removes it, or a file; what is not there is no error.
  package static func remove(_ path: String) {
    for _ in 0..<attemptsMax {
      if unsafe unlink(path) == 0 || errno == ENOENT { return }
      for name in names(in: path) { remove("\(path)/\(name)") }
      if unsafe rmdir(path) == 0 || errno != ENOTEMPTY { return }
    }
  }

  /// A new directory in the system's place for such things, named after `prefix`.
  package static func makeTemporary(_ prefix: String) throws(Failure) -> String {
    let parent = Environment.value("TMPDIR") ?? "/tmp"
    var template = Array("\(parent)/\(prefix).XXXXXX".utf8CString)
    return try unsafe template.withUnsafeMutableBufferPointer { buffer throws(Failure) in
      guard let made = unsafe mkdtemp(buffer.baseAddress!) else {
        let reason = SystemError.last
        throw Failure(
          .inputOutput,
          "cannot create a directory in \(parent): \(reason); set TMPDIR to a writable directory")
      }
      return unsafe String(cString: made)
    }
  }

  private static func names(in path: String) -> [String] {
    guard let stream = unsafe opendir(path) else { return [] }
    defer { unsafe closedir(stream) }
    var names: [String] = []
    while let entry = unsafe readdir(stream) {
      let name = unsafe withUnsafePointer(to: &entry.pointee.d_name) { tuple in
        unsafe tuple.withMemoryRebound(to: CChar.self, capacity: 256) {
          unsafe String(cString: $0)
        }
      }
      if name != ".", name != ".." { names.append(name) }
    }
    return names
  }
}
