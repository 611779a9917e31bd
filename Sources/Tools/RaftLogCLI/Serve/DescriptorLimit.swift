import CLogPOSIX

/// The process's limit on open file descriptors (`RLIMIT_NOFILE`), which is often low by default.
enum DescriptorLimit {
  /// Raises the limit to the maximum that the system allows.
  ///
  /// - Returns: The number of descriptors available for client connections. The rest are reserved
  ///   for the log, peer connections and the admin server.
  static func raise() -> Int {
    let limit = Int(clamping: raftlog_raise_descriptor_limit())
    return max(limit - 1024, limit / 2)
  }
}
