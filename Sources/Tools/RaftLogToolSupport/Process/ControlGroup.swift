/// Reads the limits of the process's Linux control groups, in versions 1 and 2.
package enum ControlGroup {
  /// Returns the lowest memory limit of the process's cgroup and its visible ancestors.
  ///
  /// In version 2, `memory.high` counts as a limit, because the kernel throttles usage above it.
  ///
  /// - Parameter read: Returns the contents of a file, or `nil` if it cannot be read.
  package static func memoryBytesMax(
    reading read: (String) -> String? = { try? TextFile.read($0) }
  ) -> Int? {
    func lines(_ path: String) -> [Substring] { (read(path) ?? "").split(separator: "\n") }
    var limits: [Int] = []
    // Each line is ID:CONTROLLERS:PATH, with no controllers in version 2. See cgroups(7).
    for line in lines("/proc/self/cgroup") {
      let fields = line.split(separator: ":", maxSplits: 2, omittingEmptySubsequences: false)
      guard fields.count == 3, fields[1].isEmpty || hasMemory(fields[1]) else { continue }
      let isVersion2 = fields[1].isEmpty
      let files = isVersion2 ? ["memory.max", "memory.high"] : ["memory.limit_in_bytes"]
      for mount in lines("/proc/self/mountinfo") {
        for directory in directories(of: fields[2], in: mount, isVersion2: isVersion2) {
          limits += files.compactMap { lines("\(directory)/\($0)").first.flatMap { Int($0) } }
          // Version 1 also reports the limits of the ancestors that a container cannot see.
          for statistic in isVersion2 ? [] : lines("\(directory)/memory.stat") {
            let words = statistic.split(separator: " ")
            guard words.first == "hierarchical_memory_limit" else { continue }
            limits += words.compactMap { Int($0) }
          }
        }
      }
    }
    return limits.min()
  }

  private static func hasMemory(_ list: Substring) -> Bool {
    list.split(separator: ",").contains("memory")
  }

  /// Returns the directories of a cgroup and its ancestors in the mount that a line of `mountinfo`
  /// describes, or nothing for a mount of another hierarchy. See proc_pid_mountinfo(5).
  private static func directories(of group: Substring, in mount: Substring, isVersion2: Bool)
    -> [String]
  {
    let fields = mount.split(separator: " ")
    guard let separator = fields.firstIndex(of: "-"), separator > 4, separator + 3 < fields.count,
      fields[separator + 1] == (isVersion2 ? "cgroup2" : "cgroup"),
      isVersion2 || hasMemory(fields[separator + 3])
    else { return [] }
    // A container may mount its own cgroup instead of the root of the hierarchy.
    let (root, path) = (fields[3].split(separator: "/"), group.split(separator: "/"))
    guard path.starts(with: root) else { return [] }
    return (root.count...path.count).map {
      ([fields[4]] + path[root.count..<$0]).joined(separator: "/")
    }
  }
}
