import LogBuffers
import TestSupport
import Testing

/// Tests the byte comparisons and zero detection that recovery uses.
struct ContentTests {
  @Test func hasSameBytesDetectsDifferenceAtAnyOffset() {
    var generator = SeededGenerator(seed: 2)
    for count in [0, 1, 7, 8, 9, 64, 513] {
      let array = generator.bytes(count)
      let bytes = Bytes(array)
      #expect(bytes.hasSameBytes(as: Bytes.misaligned(array, by: 3)))
      #expect(!bytes.hasSameBytes(as: Bytes(array + [0])))
      for i in array.indices {
        var other = array
        other[i] ^= 0x80
        #expect(!bytes.hasSameBytes(as: Bytes(other)), "byte \(i) of \(count)")
      }
    }
  }

  @Test(arguments: [0, 0xA5, 0xFF] as [UInt8])
  func isFilledDetectsDifferenceAtAnyOffset(_ value: UInt8) {
    #expect(Bytes().isFilled(with: value))
    for count in 1...70 {
      let array = [UInt8](repeating: value, count: count)
      #expect(Bytes(array).isFilled(with: value))
      #expect(!Bytes(array).isFilled(with: value ^ 1))
      for i in array.indices {
        var other = array
        other[i] ^= 0x04
        #expect(!Bytes(other).isFilled(with: value), "byte \(i) of \(count)")
      }
    }
  }

  @Test func isZeroRequiresAllBytesToBeZero() {
    #expect(Bytes([0, 0, 0]).isZero)
    #expect(!Bytes([0, 0, 1]).isZero)
    #expect(Bytes().isZero)
  }

  @Test func blockCountsDistinguishZeroOneAndTwoSetBits() {
    var array = [UInt8](repeating: 0, count: 4 * 512)
    array[512 + 511] = 0x40
    array[1024] = 0x01
    array[1024 + 300] = 0x01
    array[1536] = 0x03
    let bytes = Bytes(array)
    #expect(bytes.span.countZeroBlocks(ofSize: 512) == 1)
    #expect(bytes.span.countBlocks(ofSize: 512, withAtMostBits: 0) == 1)
    #expect(bytes.span.countBlocks(ofSize: 512, withAtMostBits: 1) == 2)
  }

  @Test func blockCountsIncludePartialLastBlock() {
    #expect(Bytes().span.countZeroBlocks(ofSize: 512) == 0)
    for tail in [1, 3, 8, 9, 511] {
      var array = [UInt8](repeating: 0, count: 512 + tail)
      #expect(Bytes(array).span.countZeroBlocks(ofSize: 512) == 2)
      array[512 + tail - 1] = 0x80
      #expect(Bytes(array).span.countZeroBlocks(ofSize: 512) == 1)
      #expect(Bytes(array).span.countBlocks(ofSize: 512, withAtMostBits: 1) == 2)
    }
  }

  @Test func blockCountsMatchNaiveImplementation() {
    var generator = SeededGenerator(seed: 3)
    var totals = [0, 0]
    for _ in 0..<400 {
      let blockSize = [1, 5, 8, 16, 32][Int(generator.next() % 5)]
      var array = [UInt8](repeating: 0, count: Int(generator.next() % 200))
      for _ in 0..<generator.next() % 8 where !array.isEmpty {
        array[Int(generator.next() % UInt64(array.count))] |= 1 << UInt8(generator.next() % 8)
      }
      let bytes = Bytes.misaligned(array, by: Int(generator.next() % 8))
      for bits in 0...1 {
        let expected = stride(from: 0, to: array.count, by: blockSize).count { start in
          array[start..<min(start + blockSize, array.count)].reduce(0) { $0 + $1.nonzeroBitCount }
            <= bits
        }
        #expect(bytes.span.countBlocks(ofSize: blockSize, withAtMostBits: bits) == expected)
        totals[bits] += expected
      }
    }
    #expect(totals[0] > 100 && totals[1] > totals[0])
  }
}
