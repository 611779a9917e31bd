import LogBuffers
import LogIO
import SystemPackage
import TestSupport
import Testing

#if canImport(Darwin)
  import Darwin
#else
  import Glibc
#endif

/// Checks on a real file system the behavior that the simulated disk assumes.
@Suite struct POSIXDirectoryTests {
  #if os(Linux)
    /// A new log directory is durable only after its parent has been synced.
    ///
    /// The test observes the sync through procfs, on which `fsync` fails with `EINVAL`. Opening
    /// `/proc/self` would succeed if the initializer did not sync `/proc`.
    @Test func openingWithCreateSyncsParentDirectory() {
      let directory = TemporaryDirectory()
      let link = "\(directory.path)/link"
      #expect(unsafe symlink("/proc/self", link) == 0)
      for path in ["/proc/self", link] {
        let error = #expect(throws: StorageError.self) {
          try POSIXDirectory(path: path, create: true)
        }
        let expected = StorageError(
          .syncDirectory, path: "\(path)/..", errno: .invalidArgument)
        #expect(error == expected)
      }
      // Without `create`, the parent is not synced.
      #expect(throws: Never.self) { try POSIXDirectory(path: "/proc/self") }
    }
  #endif

  @Test func openingWithCreateCreatesMissingParents() throws {
    let directory = TemporaryDirectory()
    let path = "\(directory.path)/a/b/log"
    try POSIXDirectory(path: path, create: true).makeDirectory("quarantine")
    // Opening an existing directory preserves its contents.
    let reopened = try POSIXDirectory(path: path, create: true)
    #expect(throws: Never.self) { try reopened.sync("quarantine") }
  }

  /// A write changes only the bytes of its data and trailing zeros. It may omit the zeros, unless
  /// it is page-aligned and the file system supports direct I/O.
  @Test(arguments: [1, 512, 4096, 12288]) func writeWithTrailingZerosPreservesSurroundingBytes(
    count: Int
  ) throws {
    let temporary = TemporaryDirectory()
    let file = try POSIXDirectory(path: temporary.path).open("file", .create)
    let (old, new, fillBytes) = (UInt8(9), UInt8(7), 32768)
    try file.write(Bytes([UInt8](repeating: old, count: 1 << 20)), at: 0)
    try file.write(
      Bytes([UInt8](repeating: new, count: count)), at: 65536, trailingZeros: fillBytes)
    try file.sync()
    let read = try file.read(1 << 20, at: 0).array
    #expect(read.count == 1 << 20 && read[..<65536].allSatisfy { $0 == old })
    #expect(read[65536..<65536 + count].allSatisfy { $0 == new })
    let tail = read[(65536 + count)...]
    #expect(tail.dropFirst(fillBytes).allSatisfy { $0 == old })
    let zeros = tail.prefix(fillBytes).count { $0 == 0 }
    #expect(zeros == 0 || zeros == fillBytes)
    #if os(Linux) && arch(x86_64)
      // 0o40000 is `O_DIRECT`, which Swift does not import.
      let direct = unsafe open("\(temporary.path)/file", O_RDWR | 0o40000)
      if direct >= 0, count % 4096 == 0 { #expect(zeros == fillBytes) }
      close(direct)
    #endif
  }

  /// `extendWithZeros` appends zeros, preserves the existing contents and never shrinks the file.
  @Test func reservedSpaceReadsAsZeros() throws {
    let temporary = TemporaryDirectory()
    let file = try POSIXDirectory(path: temporary.path).open("file", .create)
    try file.write(Bytes("text"), at: 0)
    try file.extendWithZeros(to: 9000)
    try file.extendWithZeros(to: 4096)
    #expect(try file.size() == 9000)
    let read = try file.read(9000, at: 0)
    #expect(read[0..<4] == Bytes("text") && read[4..<9000].array.allSatisfy { $0 == 0 })
    try file.write(Bytes("more"), at: 8000)
    try file.sync()
    #expect(try file.read(4, at: 8000) == Bytes("more"))
  }

  @Test func listReportsKindOfEveryDirectoryEntry() throws {
    let temporary = TemporaryDirectory()
    let directory = try POSIXDirectory(path: temporary.path)
    try directory.open("file", .create).extendWithZeros(to: 5)
    try directory.makeDirectory("directory")
    #expect(unsafe symlink("file", "\(temporary.path)/link") == 0)
    #expect(unsafe mkfifo("\(temporary.path)/pipe", 0o600) == 0)
    let expected = [
      FileInfo(name: "directory", size: 0, kind: .directory), FileInfo(name: "file", size: 5),
      FileInfo(name: "link", size: 0, kind: .symbolicLink),
      FileInfo(name: "pipe", size: 0, kind: .other),
    ]
    #expect(try directory.list() == expected)
    #expect(try directory.list().map(\.isRegular) == [false, true, false, false])
  }

  #if os(Linux)
    /// `list` includes a file whose name is not valid UTF-8. It must pass the raw name to `stat`,
    /// because the decoded name contains U+FFFD and matches no file.
    @Test func listIncludesFileWithInvalidUTF8Name() throws {
      let temporary = TemporaryDirectory()
      let name =
        Array("\(temporary.path)/caf".utf8CString.dropLast()) + [CChar(bitPattern: 0xE9), 0]
      let descriptor = unsafe name.withUnsafeBufferPointer {
        unsafe open($0.baseAddress!, O_WRONLY | O_CREAT, 0o600)
      }
      try #require(descriptor >= 0)
      #expect(unsafe write(descriptor, "text", 4) == 4)
      close(descriptor)
      let files = try POSIXDirectory(path: temporary.path).list()
      #expect(files == [FileInfo(name: "caf\u{FFFD}", size: 4)])
      // Unlink by the raw name, so that cleanup does not depend on decoding it.
      unsafe name.withUnsafeBufferPointer { _ = unsafe unlink($0.baseAddress!) }
    }
  #endif

  @Test func lockingOutWritersDoesNotLookLikeAWriter() throws {
    let temporary = TemporaryDirectory()
    let directory = try POSIXDirectory(path: temporary.path)
    let lock = try directory.lockOutWriters()
    #expect(try !directory.isLocked())
    #expect(throws: StorageError.self) { try directory.lock() }
    lock.release()
    try POSIXDirectory(path: temporary.path).lock().release()
  }

  /// If `LOCK` is not a regular file, `lock()` throws and `isLocked()` returns `false`. Neither
  /// call may block on a FIFO or follow a symbolic link.
  @Test(arguments: [
    (S_IFIFO, Errno.noSuchAddressOrDevice), (S_IFDIR, .isDirectory),
    (S_IFLNK, .tooManySymbolicLinkLevels),
  ])
  func lockFailsIfLockFileIsNotRegular(kind: mode_t, errno: Errno) throws {
    let temporary = TemporaryDirectory()
    let path = "\(temporary.path)/LOCK"
    switch kind {
    case S_IFIFO: #expect(unsafe mkfifo(path, 0o600) == 0)
    case S_IFDIR: #expect(unsafe mkdir(path, 0o700) == 0)
    default: #expect(unsafe symlink("elsewhere", path) == 0)
    }
    let directory = try POSIXDirectory(path: temporary.path)
    #expect(try !directory.isLocked())
    let error = #expect(throws: StorageError.self) { try directory.lock() }
    #expect(error == StorageError(.lock, path: path, errno: errno))
    #expect(error?.isLocked == false)
    #expect(error?.description.contains("not a regular file: move it") == true)
    #expect(!(try directory.list().contains { $0.name == "elsewhere" }))
  }
}
