package import SystemPackage

#if canImport(Darwin)
  import Darwin
#elseif canImport(Musl)
  import Musl
#else
  import Glibc
#endif

package enum SystemError {
  /// The calling thread's current `errno`.
  package static var last: Errno { Errno(rawValue: errno) }
}
