import LogBuffers
import LogIO
import SystemPackage
import TestSupport
import Testing

#if canImport(Darwin)
  import Darwin

  private let fileSizeResource = RLIMIT_FSIZE
#else
  import Glibc

  private let fileSizeResource = __rlimit_resource_t(RLIMIT_FSIZE.rawValue)
#endif

/// Tests short writes to a real file.
///
/// With `RLIMIT_FSIZE` set, `pwrite` writes up to the limit and returns a short count. Only the
/// next call fails. The limit applies to the entire process, so each test runs in a child process.
@Suite struct ShortWriteTests {
  private static let bytes = Bytes([UInt8](repeating: 0xA5, count: 8192))

  @Test func shortWriteIsResumedAndReportsError() async {
    await #expect(processExitsWith: .success) {
      try Self.withFile(sizeLimit: 6000) { (file: any StorageFile) throws in
        let error = #expect(throws: StorageError.self) { try file.write(Self.bytes, at: 0) }
        #expect(error?.errno == .fileTooLarge && error?.offset == 6000)
        #expect(try file.size() == 6000)
      }
    }
  }

  /// A write succeeds if its data fits, even if the trailing zeros do not.
  @Test func shortWriteWithTrailingZerosFailsOnlyIfDataIsIncomplete() async {
    await #expect(processExitsWith: .success) {
      try Self.withFile(sizeLimit: 12288) { (file: any StorageFile) throws in
        try file.write(Self.bytes, at: 0, trailingZeros: 65536)
        #expect(try file.read(8192, at: 0) == Self.bytes)
        let error = #expect(throws: StorageError.self) {
          try file.write(Self.bytes, at: 8192, trailingZeros: 65536)
        }
        #expect(error?.errno == .fileTooLarge && error?.offset == 12288)
      }
    }
  }

  /// Calls `body` with a new file. The file size limit stays in effect until the process exits.
  private static func withFile(
    sizeLimit bytes: UInt, _ body: (any StorageFile) throws -> Void
  ) throws {
    _ = signal(SIGXFSZ, SIG_IGN)
    #expect(setFileSizeLimit(to: bytes))
    let directory = TemporaryDirectory()
    try body(try POSIXDirectory(path: directory.path).open("file", .create))
  }
}

/// Sets the soft `RLIMIT_FSIZE` of this process. Returns `false` on failure.
private func setFileSizeLimit(to bytes: UInt) -> Bool {
  var limit = rlimit()
  guard unsafe getrlimit(fileSizeResource, &limit) == 0 else { return false }
  limit.rlim_cur = rlim_t(bytes)
  return unsafe setrlimit(fileSizeResource, &limit) == 0
}
