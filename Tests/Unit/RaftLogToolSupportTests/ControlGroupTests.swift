import RaftLogToolSupport
import Testing

@Suite struct ControlGroupTests {
  private let version2 = "30 23 0:26 / /sys/fs/cgroup rw shared:4 - cgroup2 cgroup2 rw\n"

  private func limit(_ groups: String, _ mounts: String, _ files: [String: String]) -> Int? {
    ControlGroup.memoryBytesMax { path in
      ["/proc/self/cgroup": groups, "/proc/self/mountinfo": mounts][path]
        ?? files[String(path.trimmingPrefix("/sys/fs/cgroup/"))]
    }
  }

  @Test func lowestLimitOfAnyAncestorApplies() {
    var files = ["a/b/memory.max": "max\n", "a/memory.max": "500\n", "c/memory.max": "1\n"]
    #expect(limit("0::/a/b\n", version2, files) == 500)
    files["a/b/memory.high"] = "400\n"
    #expect(limit("0::/a/b\n", version2, files) == 400)
    #expect(limit("0::/\n", version2, ["memory.max": "300\n"]) == 300)
  }

  @Test func version1ContainerMountsItsOwnGroup() {
    let mounts = """
      39 36 0:35 /docker/x /sys/fs/cgroup/cpu rw - cgroup cgroup rw,cpu
      40 36 0:36 /docker/x /sys/fs/cgroup/memory rw - cgroup cgroup rw,memory
      """
    let groups = "4:memory:/docker/x\n1:cpu:/docker/x\n0::/\n"
    var files = ["memory/memory.limit_in_bytes": "900\n", "cpu/memory.limit_in_bytes": "1\n"]
    #expect(limit(groups, mounts, files) == 900)
    files["memory/memory.stat"] = "rss 5\nhierarchical_memory_limit 700\n"
    #expect(limit(groups, mounts, files) == 700)
  }

  @Test func missingOrMalformedFilesMeanNoLimit() {
    #expect(ControlGroup.memoryBytesMax { _ in nil } == nil)
    #expect(limit("0::/a\nx\n", "-\n1 2 3 4 5 -\n" + version2, ["a/memory.max": "max\n"]) == nil)
  }
}
