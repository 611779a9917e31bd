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
/// If that call fails, there is no fallback to `fsync`, whose success would not prove durability.
/// The data could still be in the drive's cache, or could have been lost by the failed call.
///
/// - Returns: 0 on success, or -1 with `errno` set.
package func fullSync(_ descriptor: Int32) -> Int32 {
  #if canImport(Darwin)
    fcntl(descriptor, F_FULLFSYNC) == -1 ? -1 : 0
  #else
    fsync(descriptor)
  #endif
}
