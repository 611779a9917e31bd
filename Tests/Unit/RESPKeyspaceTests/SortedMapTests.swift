import LogFormat
import RESPKeyspace
import Testing

@Suite struct SortedMapTests {
  /// The map grows to many pages and shrinks to nothing, with ascending or random insertions.
  @Test(arguments: [false, true])
  func matchesADictionary(isAscending: Bool) {
    var random = SplitMix64(seed: 1)
    var (map, model) = (SortedMap<Int, Int>(), [Int: Int]())
    var copies: [(SortedMap<Int, Int>, [Int: Int])] = []
    for step in 0..<12_000 {
      let isGrowing = step % 6000 < 3000
      let key = Int.random(in: 0..<1500, using: &random)
      switch Int.random(in: 0..<8, using: &random) {
      case 0: #expect(map.modify(key) { exchange(&$0, with: step) } == model.replace(key, step))
      case 1...6 where isGrowing:
        let key = isAscending ? step % 6000 / 2 : key
        #expect(map.updateValue(step, forKey: key) == model.updateValue(step, forKey: key))
      default:
        let key = isGrowing ? key : map.ascending(from: key).first { _ in true }?.key ?? step % 1500
        #expect(map.removeValue(forKey: key) == model.removeValue(forKey: key))
      }
      #expect(map.count == model.count && map[key] == model[key])
      guard step % 100 == 0 else { continue }
      let keys = model.keys.sorted()
      #expect(map.first?.key == keys.first && map.last?.key == keys.last)
      for bound in [key, -1, 1500] {
        #expect(map.ascending(from: bound).map(\.key) == keys.filter { $0 >= bound })
        #expect(map.descending(before: bound).map(\.key) == keys.filter { $0 < bound }.reversed())
      }
      copies.append((map, model))
    }
    #expect(copies.contains { $0.1.count > 1000 })
    for (map, model) in copies {
      #expect(Dictionary(uniqueKeysWithValues: map.elements.map { ($0.key, $0.value) }) == model)
    }
  }

  @Test(arguments: [127, 128, 129, 256, 257])
  func iterationCanStartAtEveryPosition(count: Int) {
    var map = SortedMap<Int, Void>()
    for i in 0..<count { map.updateValue((), forKey: 2 * i) }
    for bound in -1...2 * count {
      let before = (bound + 1) / 2
      #expect(map.descending(before: bound).count { _ in true } == before)
      #expect(map.ascending(from: bound).count { _ in true } == count - before)
    }
  }
}

extension [Int: Int] {
  fileprivate mutating func replace(_ key: Int, _ value: Int) -> Int? {
    self[key] == nil ? nil : updateValue(value, forKey: key)
  }
}
