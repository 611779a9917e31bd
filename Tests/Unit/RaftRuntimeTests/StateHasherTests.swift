import LogBuffers
import RaftRuntime
import Testing

@Suite struct StateHasherTests {
  private func hash(_ digest: (inout StateHasher) throws -> Void) throws -> UInt64 {
    var hasher = StateHasher()
    try digest(&hasher)
    return hasher.value
  }

  private func hash(unordered pairs: [(String, Int)]) throws -> UInt64 {
    try hash {
      try $0.combine(unordered: pairs) { hasher, pair in
        try hasher.combine(pair.0)
        try hasher.combine(pair.1)
      }
    }
  }

  /// Members of different releases compare their digests. The value is from an independent
  /// implementation.
  @Test func resultNeverChanges() throws {
    let value = try hash {
      try $0.combine(-2)
      try $0.combine("several bytes")
      try $0.combine(1.5)
      try $0.combine(unordered: [7, 8]) { try $0.combine($1) }
    }
    #expect(value == 0x5E7E_4074_511C_0745)
  }

  @Test func equalValuesOfDifferentTypesAgree() throws {
    #expect(try hash { try $0.combine(Int8(-3)) } == hash { try $0.combine(Int64(-3)) })
    #expect(try hash { try $0.combine(0.0) } == hash { try $0.combine(-0.0) })
    #expect(try hash { try $0.combine(Double.nan) } == hash { try $0.combine(-Double.nan) })
    let bytes = try hash { try $0.combine(bytes: UInt8(1)...20) }
    #expect(try hash { try $0.combine(bytes: Bytes(Array(1...20))) } == bytes)
  }

  @Test func everyByteAndBoundaryMatters() throws {
    var inputs: [[[UInt8]]] = [[], [[]], [[], []], [[0]], [[0, 0]], [[0], [0]], [[0, 0], []]]
    inputs += (0..<19).map { i in [(0..<19).map { $0 == i ? 1 : 0 }] }
    let values = try inputs.map { parts in
      try hash { hasher in for part in parts { try hasher.combine(bytes: part) } }
    }
    #expect(Set(values).count == inputs.count)
  }

  @Test func onlyTheOrderOfUnorderedElementsIsIgnored() throws {
    let value = try hash(unordered: [("a", 1), ("b", 2)])
    #expect(try hash(unordered: [("b", 2), ("a", 1)]) == value)
    #expect(try hash(unordered: [("a", 2), ("b", 1)]) != value)
    #expect(try hash(unordered: [("a", 1), ("a", 1)]) != hash(unordered: [("b", 2), ("b", 2)]))
  }
}
