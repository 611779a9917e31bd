extension [UInt8] {
  /// Returns whether the bytes match `pattern`, in which `*` matches any sequence of bytes and `?`
  /// matches one byte.
  package func matches(glob pattern: [UInt8]) -> Bool {
    var (i, j) = (0, 0)
    // The backtracking point, which is the index of the latest `*` and the end of its match so far.
    var star: (pattern: Int, text: Int)?
    while i < count {
      if j < pattern.count, pattern[j] == UInt8(ascii: "*") {
        star = (j, i)
        j += 1
      } else if j < pattern.count, pattern[j] == UInt8(ascii: "?") || pattern[j] == self[i] {
        (i, j) = (i + 1, j + 1)
      } else if let last = star {
        star = (last.pattern, last.text + 1)
        (i, j) = (last.text + 1, last.pattern + 1)
      } else {
        return false
      }
    }
    return pattern[j...].allSatisfy { $0 == UInt8(ascii: "*") }
  }
}
