import LogBuffers
import LogFormat
import RaftLogToolSupport

extension BatchRow {
  init(_ entry: Entry) {
    self.init(
      term: entry.term, time: entry.time, kind: entry.kind, length: entry.payload.count,
      checksum: entry.checksum)
  }

  func write(to json: inout JSONWriter) {
    json.field("term", term)
    json.field("time", time.description)
    json.field("kind", kind.description)
    json.field("length", length)
    json.checksum("crc", checksum)
  }
}
