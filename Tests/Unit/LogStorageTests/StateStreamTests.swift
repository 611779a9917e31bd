import LogStorage
import TestSupport
import Testing

#if canImport(FoundationEssentials)
  import FoundationEssentials
#else
  import Foundation
#endif

@Suite struct StateStreamTests {
  let directory = TemporaryDirectory()

  @Test func sequencesAndFilesRoundTrip() throws {
    let (source, target) = (directory.path + "/source", directory.path + "/target")
    let large = (0..<600_000).lazy.map { UInt8($0 % 251) }
    let contents = Data(large)
    try contents.write(to: URL(filePath: source))
    try Data(count: 700_000).write(to: URL(filePath: target))
    var reader = StateReader(
      try StateWriter.bytes { state in
        try state.write(record: "name".utf8)
        try state.write(record: Data())
        try state.write(repeatElement(7, count: 300_000))
        try state.write(contentsOfFile: source)
      })
    #expect(try [reader.readRecord(), reader.readRecord()] == [Bytes("name"), Bytes()])
    #expect(try reader.read(300_000) == Bytes([UInt8](repeating: 7, count: 300_000)))
    try reader.copyRemaining(toFile: target)
    #expect(try Data(contentsOf: URL(filePath: target)) == contents)
  }

  @Test func oversizedRecordAndMissingFileThrow() {
    #expect(throws: StateError.self) {
      try StateWriter.bytes { try $0.write(record: repeatElement(0, count: 1 << 32)) }
    }
    let path = directory.path + "/missing"
    let error = #expect(throws: StorageError.self) {
      try StateWriter.bytes { try $0.write(contentsOfFile: path) }
    }
    #expect(error?.path == path && error?.isNotFound == true)
  }

  @Test(arguments: [0, 1, 5_000]) func bytesConvertToAndFromCollections(count: Int) {
    let array = (0..<count).map { UInt8($0 % 251) }
    let bytes: Bytes = Bytes([9] + array + [9])[1..<count + 1]
    #expect(Array(bytes) == array && Data(bytes) == Data(array))
    #expect([7] + bytes == [7] + array)
    #expect(Array(bytes.reversed()) == Array(array.reversed()))
    #expect(Bytes(Data([9] + array).dropFirst()) == bytes && Bytes(AnySequence(array)) == bytes)
    #expect(bytes.detached == bytes)
  }
}
