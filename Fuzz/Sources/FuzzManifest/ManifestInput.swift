import FuzzSupport
import LogBuffers
import LogFormat
import LogRecovery

/// A decoded fuzz input: a sample directory and two manifest copies that replace the sample's own.
///
///     offset size
///          0    1  sample directory
///          1    1  bit 0: omit the first copy
///                  bit 1: omit the second copy
///                  bit 2: repair keeps the entries after the damage instead of those before it
///          2    2  size of the first copy in sectors
///          4       first copy, followed by the second copy
struct ManifestInput {
  static let headerBytes = 4

  var sampleByte: UInt8
  var flags: UInt8
  var copies: [[UInt8]]

  init(sampleByte: UInt8, flags: UInt8, copies: [[UInt8]]) {
    self.sampleByte = sampleByte
    self.flags = flags
    self.copies = copies
  }

  init?(_ bytes: [UInt8]) {
    guard bytes.count >= Self.headerBytes else { return nil }
    let split = min(Self.headerBytes + Int(bytes.u16(at: 2)) * Layout.sector, bytes.count)
    self.init(
      sampleByte: bytes[0], flags: bytes[1],
      copies: [Array(bytes[Self.headerBytes..<split]), Array(bytes[split...])])
  }

  /// The encoded input, with the first copy zero-padded to a sector boundary.
  var encoded: [UInt8] {
    let sectors = (copies[0].count + Layout.sector - 1) / Layout.sector
    let padding = sectors * Layout.sector - copies[0].count
    var bytes = [sampleByte, flags, 0, 0]
    bytes.set(UInt16(min(sectors, Int(UInt16.max))), at: 2)
    return bytes + copies[0] + Array(repeating: 0, count: padding) + copies[1]
  }

  var keep: RepairPlan.Keep { flags & 4 == 0 ? .before : .after }

  /// The files of the sample, with its manifests replaced by `copies`.
  var files: [SampleFile] {
    var files = SampleDirectory.selected(by: sampleByte).files.filter { !$0.isManifest }
    for (i, copy) in copies.enumerated() where flags & 1 << UInt8(i) == 0 {
      files.append(SampleFile(name: ManifestHeader.names[i], bytes: Bytes(copy)))
    }
    return files
  }

  static func seeds() -> [SeedCorpus.Seed] {
    SampleDirectory.all.enumerated().flatMap { i, sample in
      let copies = ManifestHeader.names.map { name -> [UInt8] in
        if let file = sample.file(name) { return file.bytes.array }
        fail("the sample \(sample.name) has no \(name)")
      }
      return [UInt8(0), 1, 2].map { flags in
        let input = ManifestInput(sampleByte: UInt8(i), flags: flags, copies: copies)
        return ("\(sample.name)-\(flags)", input.encoded)
      }
    }
  }
}
