// ShortWriteTests: a write that the system cuts short on a real file.

import LogBuffers
import LogIO
import SystemPackage
import TestSupport
import Testing

#if canImport(Darwin)
  import Darwin

  private let fileSize = RLIMIT_FSIZE
#else
  import Glibc

  private let fileSize = __rlimit_resource_t(RLIMIT_FSIZE.rawValue)
#endif

@Suite struct ShortWriteTests {
  private static let bytes = Bytes([UInt8](repeating: 0xA5, count: 8192))

  /// A limit on file sizes makes pwrite(2) write up to the limit and say so; only the call behind it
  /// fails. In a process of its own, which the limit ends with.
  @Test func aShortWriteIsContinuedAndItsErrorIsMet() async {
    await #expect(processExitsWith: .success) {
      try Self.withFile(ofAtMost: 6000) { (file: any StorageFile) throws in
        let error = #expect(throws: StorageError.self) { try file.write(Self.bytes, at: 0) }
        #expect(error?.errno == .fileTooLarge && error?.offset == 6000)
        #expect(try file.size() == 6000)
      }
    }
  }

  /// The same where zeros are to follow: what counts is how much of the bytes is there.
  @Test func aShortWriteWithZerosBehindItIsContinued() async {
    await #expect(processExitsWith: .success) {
      try Self.withFile(ofAtMost: 12288) { (file: any StorageFile) throws in
        try file.write(Self.bytes, at: 0, trailingZeros: 65536)
        #expect(try file.read(8192, at: 0) == Self.bytes)
        let error = #expect(throws: StorageError.self) {
          try file.write(Self.bytes, at: 8192, trailingZeros: 65536)
        }
        #expect(error?.errno == .fileTooLarge && error?.offset == 12288)
      }
    }
  }

  /// Limits this process for good.
  private static func withFile(
    ofAtMost bytes: UInt, _ body: (any StorageFile) throws -> Void
  ) throws {
    _ = signal(SIGXFSZ, SIG_IGN)
    #expect(limitFiles(to: bytes))
    let directory = TemporaryDirectory()
    try body(try POSIXDirectory(path: directory.path).open("file", .create))
  }
}

/// No file of this process grows beyond so many bytes; false if the system refuses.
private func limitFiles(to bytes: UInt) -> Bool {
  var limit = rlimit()
  guard unsafe getrlimit(fileSize, &limit) == 0 else { return false }
  limit.rlim_cur = rlim_t(bytes)
  return unsafe setrlimit(fileSize, &limit) == 0
}
