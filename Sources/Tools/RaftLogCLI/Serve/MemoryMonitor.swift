import CLogPOSIX
import RESPServer
import SystemPackage

/// Limits the keyspace to what still fits into the process, which the size of the keyspace does not
/// show if the heap is fragmented.
///
/// The result only influences which writes this node proposes. Without `/proc`, the monitor does
/// nothing.
struct MemoryMonitor {
  let plan: MemoryPlan
  let usage: KeyspaceUsage

  /// The size up to which the keyspace may always grow, so that writes resume after `FLUSHALL`.
  private static let keyspaceBytesMin = 1 << 20
  /// The size of the largest request.
  private static let blockBytes = 4 << 20
  private static let interval = Duration.milliseconds(50)

  /// Updates `usage.bytesMax` until the task is cancelled.
  func run() async {
    // Keep the file open, because clients may use up the descriptors.
    let path = FilePath("/proc/self/statm")
    guard let file = try? FileDescriptor.open(path, .readOnly) else { return }
    defer { try? file.close() }
    while !Task.isCancelled {
      let duration = ContinuousClock().measure { update(from: file) }
      // Inspecting the heap blocks allocations, so spend at most a tenth of the time on it.
      try? await Task.sleep(for: min(max(Self.interval, duration * 9), .seconds(2)))
    }
  }

  private func update(from file: FileDescriptor) {
    let usedBytes = usage.bytes
    guard var free = freeBytes(file) else { return }
    if min(free.resident, free.mapped) < plan.reserveBytes * 3 / 2 {
      raftlog_trim_heap()
      free = freeBytes(file) ?? free
      // Trimming unmaps only the end of the heap, but large gaps are as good as unmapped memory.
      if free.mapped < free.resident { free.mapped += reusableBytes() }
    }
    let availableBytes = min(free.resident, free.mapped) - plan.reserveBytes
    usage.bytesMax = max(availableBytes > 0 ? usedBytes + availableBytes : 0, Self.keyspaceBytesMin)
  }

  /// Returns a lower bound on the free memory in the heap that can hold values of any size.
  private func reusableBytes() -> Int {
    let report = unsafe String(unsafeUninitializedCapacity: 64 << 10) {
      unsafe raftlog_describe_heap($0.baseAddress, $0.count)
    }
    // Each size class is a line such as `<size from="33" to="48" total="96" count="2"/>`. Up to one
    // block of each free chunk may be unusable.
    return report.split(separator: "\n").reduce(0) { sum, line in
      let numbers = line.split(separator: "\"").compactMap { Int($0) }
      return numbers.count == 4 ? sum + max(numbers[2] - numbers[3] * Self.blockBytes, 0) : sum
    }
  }

  /// Returns the distance to the limits on resident memory and on mappings. See proc_pid_statm(5).
  private func freeBytes(_ file: FileDescriptor) -> (resident: Int, mapped: Int)? {
    let text = try? unsafe String(unsafeUninitializedCapacity: 256) {
      try unsafe file.read(fromAbsoluteOffset: 0, into: UnsafeMutableRawBufferPointer($0))
    }
    let fields = (text ?? "").split(separator: " ").compactMap { Int($0) }
    guard fields.count >= 6 else { return nil }
    let bytes = fields.map { $0 * Int(plan.resources.page_bytes) }
    // Resident pages of files do not count, because the kernel can drop them.
    return (
      plan.residentBytesMax - (bytes[1] - bytes[2]),
      min(
        Int(clamping: plan.resources.address_space_bytes_max) - bytes[0],
        Int(clamping: plan.resources.data_bytes_max) - bytes[5])
    )
  }
}
