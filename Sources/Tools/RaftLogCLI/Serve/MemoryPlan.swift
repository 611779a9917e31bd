import CLogPOSIX
import RESPServer
import RaftLogToolSupport

/// Divides the memory that the process may use between the keyspace, its copies and the clients.
///
/// The keyspace gets a third. Another third is for the old values that a snapshot keeps while it is
/// written. Client buffers get a sixth, and the rest covers the reply being built, writes in flight
/// and fragmentation. `Docs/Guides/Memory.md` documents the same formula.
struct MemoryPlan {
  /// The lowest of the limits that apply to the process.
  let systemBytes: Int
  /// The lowest of the limits on resident memory.
  let residentBytesMax: Int
  /// The resource limits at startup.
  let resources = raftlog_get_resources()
  /// The memory that remains after the node's fixed needs.
  private let availableBytes: Int

  /// The memory for the program, the log's caches, peer buffers and cached session replies.
  private static let fixedBytes = 64 << 20

  /// Reads the limits, and configures the allocator. Call this before starting threads.
  init() {
    // After thousands of connections have closed, one allocation could hold the event loop for 20 ms.
    raftlog_disable_fast_bins()
    // An arena keeps its free memory mapped, and the threads of other arenas cannot use it.
    if min(resources.address_space_bytes_max, resources.data_bytes_max) != .max {
      raftlog_use_one_malloc_arena()
    }
    residentBytesMax = min(
      Int(clamping: resources.physical_bytes), ControlGroup.memoryBytesMax() ?? .max)
    // The resource limits also count mappings that are mostly not resident: `RLIMIT_DATA` counts
    // the thread stacks, and `RLIMIT_AS` counts the code as well.
    let limits: [(bytes: Int, unusable: Int)] = [
      (residentBytesMax, 0),
      (Int(clamping: resources.data_bytes_max), 128 << 20),
      (Int(clamping: resources.address_space_bytes_max), 256 << 20),
    ]
    systemBytes = limits.map(\.bytes).min()!
    availableBytes = max(limits.map { $0.bytes - $0.unusable }.min()! - Self.fixedBytes, 24 << 20)
    // The event loop copies a large request several times, and a copy to new pages takes ten times as
    // long.
    if availableBytes >= 2 << 30 { raftlog_reuse_large_blocks() }
  }

  /// The default of `--maxmemory`.
  var keyspaceBytes: Int { availableBytes / 3 }
  /// The budget for the requests and replies of all clients. It fits a request of the maximum size.
  var clientBytes: Int { min(max(availableBytes / 6, 16 << 20), 1 << 30) }
  /// The memory for the buffers that connections keep while they are idle.
  var connectionBytes: Int { max(availableBytes / 6, 16 << 20) }
  /// The budget for building one reply, which takes up to four times as much memory.
  var replyBytes: Int { min(max(availableBytes / 24, 4 << 20), 64 << 20) }
  /// The cache of log entries for stream reads.
  var recordCacheBytes: Int { min(replyBytes, 32 << 20) }
  /// The memory that `MemoryMonitor` keeps free, so that reads and deletions still work.
  var reserveBytes: Int { clientBytes + 4 * replyBytes }

  func sampleProcess() -> ProcessStatistics {
    let resources = raftlog_get_resources()
    #if os(Linux)
      let name = "Linux"
    #else
      let name = "Darwin"
    #endif
    // The second field of `statm` is the number of resident pages.
    let fields = ((try? TextFile.read("/proc/self/statm")) ?? "").split(separator: " ")
    let pages = fields.dropFirst().first.flatMap { UInt64($0) }
    let resident = pages.map { $0 * resources.page_bytes } ?? raftlog_peak_resident_bytes()
    return ProcessStatistics(
      id: Int(resources.process_id), operatingSystem: name, residentBytes: Int(resident),
      systemBytes: systemBytes, userSeconds: resources.user_seconds,
      systemSeconds: resources.system_seconds)
  }
}
