import CLogProbe
import LogFormat
import LogIO
import LogRecovery

/// Measures raw sequential reads of a log's files, and controls whether they are in the page cache.
struct ReadProbe {
  private struct File {
    let path: String
    let bytes: Int
  }

  private let files: [File]
  /// The total number of bytes to read.
  let bytes: Int

  // Cold reads are large enough to saturate the device. Warm reads fit in the CPU cache.
  private static let coldReadBytes = 2 << 20
  private static let warmReadBytes = 256 << 10

  private init(_ files: [File]) {
    self.files = files
    bytes = files.reduce(0) { $0 + $1.bytes }
  }

  /// Creates a probe that reads every regular file in a directory in full.
  init(files directory: String) throws(StorageError) {
    let files = try POSIXDirectory(path: directory).list().filter(\.isRegular)
    self.init(files.map { File(path: "\(directory)/\($0.name)", bytes: $0.size) })
  }

  /// Creates a probe that reads the same bytes as a replay: all segments of the log, without the
  /// zeros at the end of the last segment.
  init(log directory: String) throws {
    let evidence = try DirectoryEvidence.collect(POSIXDirectory(path: directory))
    self.init(
      evidence.segments.map { segment in
        let written = segment.record.seal?.size ?? segment.scan?.end.offset
        return File(
          path: "\(directory)/\(segment.record.fileName)",
          bytes: written ?? segment.fileBytes ?? 0)
      })
  }

  /// Reads all files, with `O_DIRECT` if it is supported, and returns the elapsed nanoseconds.
  func readCold() throws(ProbeError) -> UInt64 {
    do {
      return try read(Self.coldReadBytes, direct: true)
    } catch  where error.isUnsupported {
      return try read(Self.coldReadBytes, direct: false)
    }
  }

  /// Reads all files through the page cache and returns the elapsed nanoseconds.
  @discardableResult
  func readWarm() throws(ProbeError) -> UInt64 { try read(Self.warmReadBytes, direct: false) }

  private func read(_ size: Int, direct: Bool) throws(ProbeError) -> UInt64 {
    var nanoseconds: UInt64 = 0
    for file in files {
      var result = cprobe_result()
      let status = unsafe cprobe_read(
        file.path, UInt64(file.bytes), size, direct ? 1 : 0, &result)
      try ProbeError.check(file.path, status)
      nanoseconds += result.nanoseconds
    }
    return nanoseconds
  }

  /// Evicts all files from the page cache.
  func dropPageCache() throws(ProbeError) {
    for file in files {
      try ProbeError.check(file.path, unsafe cprobe_drop_page_cache(file.path))
    }
  }

  /// Returns the fraction of the bytes that are in the page cache, from 0 to 1.
  func cachedFraction() throws(ProbeError) -> Double {
    var cached: Int64 = 0
    for file in files {
      let cachedInFile = unsafe cprobe_cached_bytes(file.path)
      try ProbeError.check(file.path, cachedInFile)
      cached += min(cachedInFile, Int64(file.bytes))
    }
    return Double(cached) / Double(max(bytes, 1))
  }
}
