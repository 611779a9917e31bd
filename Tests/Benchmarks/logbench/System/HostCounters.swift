import CLogPOSIX
import RaftLogToolSupport
import SystemPackage

#if canImport(Darwin)
  import Darwin
#elseif canImport(Musl)
  import Musl
#else
  import Glibc
#endif

enum Clock {
  /// The current time on the monotonic clock.
  static var nanoseconds: UInt64 { read(CLOCK_MONOTONIC) }

  fileprivate static func read(_ clock: clockid_t) -> UInt64 {
    var now = timespec()
    unsafe clock_gettime(clock, &now)
    return UInt64(now.tv_sec) * 1_000_000_000 + UInt64(now.tv_nsec)
  }
}

/// The user and system CPU time of a process, summed over its threads.
enum CPUTime {
  /// The CPU time of this process.
  static var nanoseconds: UInt64 { Clock.read(CLOCK_PROCESS_CPUTIME_ID) }

  /// Returns the total CPU time of `processes`, or that of this process if there are none. Returns
  /// `nil` if it is unavailable for any of them.
  static func nanoseconds(of processes: [Int32]) -> UInt64? {
    guard !processes.isEmpty else { return nanoseconds }
    let times = processes.compactMap { nanoseconds(of: $0) }
    return times.count == processes.count ? times.reduce(0, +) : nil
  }

  private static func nanoseconds(of process: Int32) -> UInt64? {
    #if os(Linux)
      var clock = clockid_t()
      return unsafe clock_getcpuclockid(process, &clock) == 0 ? Clock.read(clock) : nil
    #else
      return nil
    #endif
  }

  /// The total CPU time of child processes that have exited and been reaped.
  fileprivate static var childrenNanoseconds: UInt64 {
    var usage = rusage()
    #if canImport(Glibc)
      let who = RUSAGE_CHILDREN.rawValue
    #else
      let who = RUSAGE_CHILDREN
    #endif
    guard unsafe getrusage(who, &usage) == 0 else { return 0 }
    return nanoseconds(usage.ru_utime) + nanoseconds(usage.ru_stime)
  }

  private static func nanoseconds(_ time: timeval) -> UInt64 {
    UInt64(time.tv_sec) * 1_000_000_000 + UInt64(time.tv_usec) * 1000
  }
}

/// The peak resident set size (RSS) of a process.
enum PeakMemory {
  /// Resets this process's peak to its current RSS. Has an effect only on Linux.
  static func reset() {
    // Writing 5 resets the high-water mark. See `clear_refs` in proc(5).
    let path = FilePath("/proc/self/clear_refs")
    guard let file = try? FileDescriptor.open(path, .writeOnly) else { return }
    _ = try? file.closeAfter { try file.writeAll("5".utf8) }
  }

  /// The peak RSS of this process.
  ///
  /// Prefers `VmHWM` to `getrusage`, whose peak survives a reset and is inherited from the parent.
  static var bytes: UInt64 { highWaterMark(of: "self") ?? raftlog_peak_resident_bytes() }

  /// Returns the peak RSS of another process, or `nil` if it is unavailable.
  static func bytes(of process: Int32) -> UInt64? { highWaterMark(of: "\(process)") }

  private static func highWaterMark(of process: String) -> UInt64? {
    ProcFile.value("VmHWM", in: "/proc/\(process)/status").map { UInt64($0) << 10 }
  }
}

/// The memory and I/O counters of another process. Available only on Linux.
struct ProcessCounters {
  let residentBytes: Int
  let peakResidentBytes: Int
  /// The bytes that the process has caused to be written to storage.
  let writtenBytes: Int
  /// The bytes returned by read calls, also from the page cache, or the bytes fetched from storage
  /// if that number is higher.
  let readBytes: Int

  init(of process: Int32?) throws {
    func value(_ name: String, in file: String) throws -> Int {
      guard let value = ProcFile.value(name, in: "/proc/\(process ?? 0)/\(file)") else {
        throw BenchmarkError(
          reason: "/proc has no \(name) for a node; the node has exited or this is not Linux")
      }
      return value
    }
    residentBytes = try value("VmRSS", in: "status") << 10
    peakResidentBytes = try value("VmHWM", in: "status") << 10
    writtenBytes = try value("write_bytes", in: "io")
    readBytes = try max(value("rchar", in: "io"), value("read_bytes", in: "io"))
  }
}

/// The block device that holds a directory.
struct Disk {
  /// The device number used in `/proc/diskstats`, or `nil` if it is unavailable.
  private let number: (major: UInt64, minor: UInt64)?

  init(of directory: String) {
    var status = stat()
    guard unsafe stat(directory, &status) == 0 else {
      number = nil
      return
    }
    #if os(Linux)
      // Decode the major and minor numbers, whose bits are interleaved in `st_dev`. See makedev(3).
      let device = UInt64(status.st_dev)
      number = (
        (device >> 8 & 0xFFF) | (device >> 32 & ~0xFFF), (device & 0xFF) | (device >> 12 & ~0xFF)
      )
    #else
      number = nil
    #endif
  }

  /// The bytes written to the device since the host booted, minus this process's writes.
  ///
  /// Only the difference between two readings is meaningful.
  fileprivate var bytesByOthers: Int64? {
    guard let number else { return nil }
    for line in ProcFile.lines("/proc/diskstats") {
      // The tenth field is the number of 512-byte sectors written.
      let fields = line.split(separator: " ")
      guard fields.count > 9, UInt64(fields[0]) == number.major, UInt64(fields[1]) == number.minor,
        let sectors = Int64(fields[9]),
        let ownBytes = ProcFile.value("write_bytes", in: "/proc/self/io")
      else { continue }
      return sectors * 512 - Int64(ownBytes)
    }
    return nil
  }
}

/// A reading of the host's cumulative CPU and disk counters.
struct HostCounters {
  private var nanoseconds: UInt64
  /// The CPU time of this process and its reaped children.
  private var ownCPUNanoseconds: UInt64
  /// Busy time and steal time in clock ticks, or `nil` if they are unavailable.
  private var ticks: (busy: UInt64, stolen: UInt64)?
  private var bytesByOthers: Int64?

  static func now(_ disk: Disk) -> HostCounters {
    HostCounters(
      nanoseconds: Clock.nanoseconds,
      ownCPUNanoseconds: CPUTime.nanoseconds + CPUTime.childrenNanoseconds,
      ticks: readTicks(), bytesByOthers: disk.bytesByOthers)
  }

  /// Parses the first line of `/proc/stat`: `user nice system idle iowait irq softirq steal`.
  private static func readTicks() -> (busy: UInt64, stolen: UInt64)? {
    guard let line = ProcFile.lines("/proc/stat").first, line.hasPrefix("cpu ") else { return nil }
    let values = line.split(separator: " ").compactMap { UInt64($0) }
    guard values.count >= 8 else { return nil }
    return (values[0] + values[1] + values[2] + values[5] + values[6], values[7])
  }

  /// Returns the average background load between `start` and this reading.
  func backgroundLoad(since start: HostCounters) -> BackgroundLoad {
    let elapsed = Double(max(nanoseconds - start.nanoseconds, 1))
    var load = BackgroundLoad()
    if let ticks, let before = start.ticks {
      let tick = 1e9 / Double(max(sysconf(Int32(_SC_CLK_TCK)), 1))
      let busy = Double(ticks.busy - before.busy) * tick
      load.cpuCores = max(0, busy - Double(ownCPUNanoseconds - start.ownCPUNanoseconds)) / elapsed
      load.stolenCores = Double(ticks.stolen - before.stolen) * tick / elapsed
    }
    if let bytesByOthers, let before = start.bytesByOthers {
      load.writtenBytesPerSecond = Double(max(0, bytesByOthers - before)) * 1e9 / elapsed
    }
    return load
  }
}

/// The load on the host from sources other than the benchmark.
///
/// A value that the platform does not report is `nil` rather than zero.
struct BackgroundLoad {
  /// CPU cores used by other processes and by kernel work such as writeback and interrupts.
  var cpuCores: Double?
  /// CPU cores lost to the hypervisor (steal time).
  var stolenCores: Double?
  /// The rate of other writes to the measured disk, including file system metadata.
  var writtenBytesPerSecond: Double?
}

/// Waits for activity that would distort a measurement to stop.
enum Quiescence {
  /// The host counts as idle if the background load is at most this number of CPU cores.
  private static let idleCoresMax = 0.15

  /// Waits until the host is idle. Prints a warning and returns if it is still busy after
  /// `seconds`.
  static func waitForIdleHost(_ workspace: Workspace, atMost seconds: Double) {
    let start = Clock.nanoseconds
    while seconds > 0 {
      let before = workspace.hostCounters
      _ = poll(nil, 0, 300)
      guard let cores = workspace.hostCounters.backgroundLoad(since: before).cpuCores,
        cores > idleCoresMax
      else { return StandardError.progress("") }
      let message = "other processes are using \(TextFormat.decimal(cores, 1)) CPU cores"
      guard Double(Clock.nanoseconds - start) < seconds * 1e9 else {
        StandardError.progress("")
        return StandardError.line(
          "logbench: warning: \(message); results may be noisy, so check the min-max ranges")
      }
      StandardError.progress("waiting for an idle host: \(message)")
    }
  }

  private static let pollIntervalMilliseconds: Int32 = 20
  /// Limits the wait to 10 seconds, far longer than an idle log needs to finish its writes.
  private static let pollsMax = 500

  /// Waits until this process and `children` have written nothing for two polling intervals. Gives
  /// up after 10 seconds.
  ///
  /// On platforms without per-process I/O counters, sleeps for three intervals.
  static func waitForWrites(of children: [Int32] = []) {
    let processes = ["self"] + children.map { "\($0)" }
    var previous: [Substring]?
    var idlePolls = 0
    for _ in 0..<pollsMax where idlePolls < 2 {
      // With no descriptors, poll(2) only sleeps.
      _ = poll(nil, 0, pollIntervalMilliseconds)
      let counters = processes.flatMap { process in
        ProcFile.lines("/proc/\(process)/io").filter { $0.contains("write_bytes") }
      }
      idlePolls = counters == previous ? idlePolls + 1 : 0
      previous = counters
    }
  }
}

/// Reads files in Linux's `/proc` file system.
private enum ProcFile {
  /// Returns the lines of a file, or an empty array if it cannot be read.
  static func lines(_ path: String) -> [Substring] {
    ((try? TextFile.read(path)) ?? "").split(separator: "\n")
  }

  /// Returns the number on the line `NAME: NUMBER` of a file, or `nil` if there is no such line.
  static func value(_ name: String, in path: String) -> Int? {
    let line = lines(path).first { $0.hasPrefix("\(name):") }
    return line?.split(whereSeparator: \.isWhitespace).compactMap { Int($0) }.first
  }
}
