// SystemError: why the last system call of this thread failed.

package import SystemPackage

#if canImport(Darwin)
  import Darwin
#elseif canImport(Musl)
  import Musl
#else
  import Glibc
#endif

package enum SystemError {
  package static var last: Errno { Errno(rawValue: errno) }
}
