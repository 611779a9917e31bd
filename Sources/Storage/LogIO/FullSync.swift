#if canImport(Darwin)
  import Darwin
#elseif canImport(Musl)
  import Musl
#else
  import Glibc
#endif

/// Makes the data and metadata of an open file or directory durable, with one system call.
///
/// On Darwin, `fsync` does not flush the drive's write cache, so this function uses `F_FULLFSYNC`.
/// It never falls back to `fsync`. After an I/O error, a second sync can succeed although the data
/// is lost. On a file system without `F_FULLFSYNC`, a successful `fsync` does not prove durability.
///
/// - Returns: 0 on success, or -1 with `errno` set.
package func fullSync(_ descriptor: Int32) -> Int32 {
  #if canImport(Darwin)
    fcntl(descriptor, F_FULLFSYNC) == -1 ? -1 : 0
  #else
    fsync(descriptor)
  #endif
}
