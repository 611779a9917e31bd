extension [UInt8] {
  /// Returns whether the bytes match a Redis glob pattern.
  ///
  /// `*` matches any sequence of bytes and `?` matches one byte. `[a-c]` matches one of a set of
  /// bytes, and `[^a-c]` any other byte. A backslash escapes the next byte.
  package func matches(glob pattern: [UInt8]) -> Bool {
    var steps = Int.max
    return matches(glob: pattern, steps: &steps)
  }

  /// Like `matches(glob:)`, but deducts its work from `steps`, and gives up when they are used up.
  func matches(glob pattern: [UInt8], steps: inout Int) -> Bool {
    var (i, j) = (0, 0)
    // The backtracking point, which is the index of the latest `*` and the end of its match so far.
    var star: (pattern: Int, text: Int)?
    while i < count, steps > 0 {
      steps -= 1
      if j < pattern.count, pattern[j] == UInt8(ascii: "*") {
        star = (j, i)
        j += 1
        if j == pattern.count { return true }
        continue
      }
      let (isMatch, next) = j < pattern.count ? pattern.matchElement(at: j, self[i]) : (false, j)
      steps -= next - j
      if isMatch {
        (i, j) = (i + 1, next)
      } else if let last = star {
        star = (last.pattern, last.text + 1)
        (i, j) = (last.text + 1, last.pattern + 1)
      } else {
        return false
      }
    }
    steps -= pattern.count - j
    return i == count && pattern[j...].allSatisfy { $0 == UInt8(ascii: "*") }
  }

  /// Matches one byte against the element of this pattern at `start`, and returns the index of the
  /// next element.
  private func matchElement(at start: Int, _ byte: UInt8) -> (isMatch: Bool, next: Int) {
    switch Unicode.Scalar(self[start]) {
    case "?": return (true, start + 1)
    case "\\" where start + 1 < count: return (self[start + 1] == byte, start + 2)
    case "[":
      let isNegated = start + 1 < count && self[start + 1] == UInt8(ascii: "^")
      var (j, isMember) = (start + (isNegated ? 2 : 1), false)
      while j < count, self[j] != UInt8(ascii: "]") {
        var (low, high) = (self[j], self[j])
        if self[j] == UInt8(ascii: "\\"), j + 1 < count {
          (low, high, j) = (self[j + 1], self[j + 1], j + 1)
        } else if j + 2 < count, self[j + 1] == UInt8(ascii: "-") {
          (low, high, j) = (Swift.min(low, self[j + 2]), Swift.max(low, self[j + 2]), j + 2)
        }
        isMember = isMember || (low...high).contains(byte)
        j += 1
      }
      return (isMember != isNegated, Swift.min(j + 1, count))
    default: return (self[start] == byte, start + 1)
    }
  }
}
