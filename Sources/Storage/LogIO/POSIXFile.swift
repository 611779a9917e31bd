// POSIXFile: an open file. Short reads, short writes and EINTR end here.

private import CLogPOSIX
import LogBuffers
import Synchronization
import SystemPackage

#if canImport(Darwin)
  internal import Darwin
#elseif canImport(Musl)
  internal import Musl
#else
  internal import Glibc
#endif

final class POSIXFile: StorageFile {
  private let descriptor: Int32
  private let path: String
  /// A second descriptor with O_DIRECT, for large writes: -1 not opened yet, -2 not possible here.
  private let direct = Atomic<Int32>(-1)

  /// From this size on a write of whole pages goes around the page cache: a tenth faster for one page,
  /// five times for a mebibyte.
  private static let directBytesMin = 4 << 10
  /// From this size on the device begins at once with what went into the page cache.
  private static let writebackBytesMin = 256 << 10

  init(descriptor: Int32, path: String) {
    self.descriptor = descriptor
    self.path = path
  }

  deinit {
    let second = direct.load(ordering: .relaxed)
    if second >= 0 { _ = close(second) }
    _ = close(descriptor)
  }

  func read(_ count: Int, at offset: Int) throws(StorageError) -> Bytes {
    var writer = ByteWriter(capacity: count)
    try unsafe writer.appendUninitialized(limit: count) {
      (room: UnsafeMutableRawBufferPointer) throws(StorageError) -> Int in
      var done = 0
      while done < count {
        let got = unsafe pread(
          descriptor, room.baseAddress! + done, count - done, off_t(offset + done))
        if got == 0 { break }
        if got < 0 {
          let reason = lastError()
          if reason == .interrupted { continue }
          throw StorageError(.read, path: path, errno: reason, offset: offset + done)
        }
        done += got
      }
      return done
    }
    return writer.finish()
  }

  func write(_ bytes: Bytes, at offset: Int) throws(StorageError) {
    if bytes.count >= Self.directBytesMin, offset % 4096 == 0, bytes.count % 4096 == 0,
      isAligned(bytes), try writeDirectly(bytes, at: offset)
    {
      return
    }
    try write(bytes, at: offset, through: descriptor)
    // While the next piece is copied the device works at this one: otherwise it would all wait for the sync.
    if bytes.count >= Self.writebackBytesMin {
      raftlog_begin_writeback(descriptor, off_t(offset), off_t(bytes.count))
    }
  }

  func write(_ bytes: Bytes, at offset: Int, trailingZeros count: Int) throws(StorageError) {
    let done = try writeDirectly(bytes, at: offset, trailingZeros: count)
    // Of the zeros none need be there: the space reads as such.
    if done < bytes.count { try write(bytes[done..<bytes.count], at: offset + done) }
  }

  /// One call for both, as a device takes its time for each.
  ///
  /// - Returns: how much of `bytes` was written; 0 where they have to go without zeros.
  private func writeDirectly(
    _ bytes: Bytes, at offset: Int, trailingZeros count: Int
  ) throws(StorageError) -> Int {
    guard count > 0, isAligned(bytes) else { return 0 }
    let second = directDescriptor()
    guard second >= 0 else { return 0 }
    let written = unsafe bytes.span.withUnsafeBytes { (source) -> Int in
      unsafe ZeroBytes.shared.span.withUnsafeBytes { (zeros) -> Int in
        var pieces = unsafe [
          iovec(iov_base: .init(mutating: source.baseAddress), iov_len: source.count)
        ]
        for start in stride(from: 0, to: count, by: zeros.count) {
          unsafe pieces.append(
            iovec(
              iov_base: .init(mutating: zeros.baseAddress), iov_len: min(count - start, zeros.count)
            ))
        }
        return unsafe pwritev(second, pieces, Int32(pieces.count), off_t(offset))
      }
    }
    guard written < 0 else { return min(written, bytes.count) }
    let reason = lastError()
    switch reason {
    // The device wants another alignment, or it is the zeros that have no room.
    case .invalidArgument, .interrupted, .noSpace, .diskQuotaExceeded: return 0
    default: throw StorageError(.write, path: path, errno: reason, offset: offset)
    }
  }

  /// What was cut out of something else need not lie where a device takes it from.
  private func isAligned(_ bytes: Bytes) -> Bool {
    unsafe bytes.span.withUnsafeBytes { Int(bitPattern: $0.baseAddress) % 512 == 0 }
  }

  private func write(
    _ bytes: Bytes, at offset: Int, through descriptor: Int32
  ) throws(StorageError) {
    try unsafe bytes.span.withUnsafeBytes { (source) throws(StorageError) in
      var done = 0
      while done < source.count {
        let put = unsafe pwrite(
          descriptor, source.baseAddress! + done, source.count - done, off_t(offset + done))
        if put < 0 {
          let reason = lastError()
          if reason == .interrupted { continue }
          throw StorageError(.write, path: path, errno: reason, offset: offset + done)
        }
        // Nothing written and no reason: to try again might go on for ever.
        if put == 0 {
          throw StorageError(.write, path: path, errno: .ioError, offset: offset + done)
        }
        done += put
      }
    }
  }

  /// Writes around the page cache; false where the file system will not have it.
  private func writeDirectly(_ bytes: Bytes, at offset: Int) throws(StorageError) -> Bool {
    let second = directDescriptor()
    guard second >= 0 else { return false }
    do {
      try write(bytes, at: offset, through: second)
      return true
    } catch  where error.errno == .invalidArgument {
      // Alignment that this device does not take: the page cache takes everything.
      return false
    }
  }

  private func directDescriptor() -> Int32 {
    let known = direct.load(ordering: .acquiring)
    if known != -1 { return known }
    let flag = raftlog_o_direct()
    var opened: Int32 = -2
    if flag != 0 {
      // Through /proc the same file is opened even if it was renamed since.
      opened = unsafe open("/proc/self/fd/\(descriptor)", O_RDWR | O_CLOEXEC | flag)
      if opened < 0 { opened = -2 }
    }
    let (exchanged, current) = direct.compareExchange(
      expected: -1, desired: opened, ordering: .acquiringAndReleasing)
    if exchanged { return opened }
    if opened >= 0 { _ = close(opened) }
    return current
  }

  func sync() throws(StorageError) {
    _ = try retrying(.sync, path) {
      #if canImport(Darwin)
        fullSync(descriptor)
      #else
        fdatasync(descriptor)
      #endif
    }
  }

  /// Nothing depends on it: whoever reads gets the same bytes, or sees that the device has others.
  func forgetCached() {
    #if canImport(Darwin)
      _ = fcntl(descriptor, F_NOCACHE, 1)
    #else
      _ = posix_fadvise(descriptor, 0, 0, POSIX_FADV_DONTNEED)
    #endif
  }

  func size() throws(StorageError) -> Int {
    var status = stat()
    _ = try retrying(.stat, path) { unsafe fstat(descriptor, &status) }
    return Int(status.st_size)
  }

  func truncate(to size: Int) throws(StorageError) {
    _ = try retrying(.truncate, path) { ftruncate(descriptor, off_t(size)) }
  }

  func extendWithZeros(to size: Int) throws(StorageError) {
    let start = try self.size()
    guard size > start else { return }
    do {
      _ = try retrying(.allocate, path, at: start) {
        raftlog_fallocate(descriptor, off_t(start), off_t(size - start))
      }
    } catch  where error.errno == .notSupported {
      // Where the file system reserves nothing, only what is written is there.
      try writeZeros(from: start, to: size)
    }
  }

  private func writeZeros(from start: Int, to size: Int) throws(StorageError) {
    let piece = ZeroBytes.shared
    var offset = start
    while offset < size {
      let count = min(piece.count, size - offset)
      try write(piece[0..<count], at: offset)
      offset += count
    }
  }
}

/// Zeros, made once.
private enum ZeroBytes {
  static let shared: Bytes = {
    var writer = ByteWriter(capacity: 256 << 10)
    writer.fill(0, count: 256 << 10)
    return writer.finish()
  }()
}
