// DescriptorLimit: how many files and connections the process may have open. Shells begin with few.

import CLogPOSIX

enum DescriptorLimit {
  /// To as many as the system allows.
  ///
  /// - Returns: how many of them clients may have: the log, the peers and the pages need the others.
  static func raise() -> Int {
    let limit = Int(clamping: raftlog_raise_descriptor_limit())
    return max(limit - 1024, limit / 2)
  }
}
