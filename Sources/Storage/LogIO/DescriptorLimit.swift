private import CLogPOSIX

#if canImport(Darwin)
  import Darwin
#elseif canImport(Musl)
  import Musl
#else
  import Glibc
#endif

/// The process's limit on open file descriptors, `RLIMIT_NOFILE`.
package enum DescriptorLimit {
  package static var current: Int {
    let limit = sysconf(Int32(_SC_OPEN_MAX))
    return limit < 0 ? Int(Int32.max) : limit
  }

  /// Raises the soft limit, whose default is often far lower than the system allows.
  package static func raise() { _ = raftlog_raise_descriptor_limit() }
}
