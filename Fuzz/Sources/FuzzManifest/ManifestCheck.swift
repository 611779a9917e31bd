import FuzzSupport
import LogBuffers
import LogFormat
import LogRecovery
import SimulatedIO

/// Checks each manifest copy in isolation, then recovers a directory that contains both.
enum ManifestCheck {
  static func run(_ input: ManifestInput) {
    for copy in input.copies {
      if let scan = try? ManifestCopy.scan(Bytes(copy)) { check(scan, copy.count) }
    }
    let disk = SampleDirectory.disk(input.files)
    disk.expectReadersAgree(isForged: true)
    var check = DirectoryCheck(disk, written: SampleDirectory.written)
    check.keep = input.keep
    _ = check.run()
  }

  private static func check(_ scan: ManifestScan, _ count: Int) {
    expect(scan.end <= count && scan.fileBytes == count, "scan bounds do not match the file size")
    expect(
      !scan.edits.isEmpty && scan.edits.last?.number == scan.lastEditNumber,
      "scan reports the wrong last edit number")
    for (a, b) in zip(scan.edits, scan.edits.dropFirst()) {
      expect(a.number + 1 == b.number, "edit \(b.number) follows edit \(a.number)")
    }
    for edit in scan.edits { check(edit) }
    checkState(scan.state)
    checkRewriting(scan)
  }

  private static func check(_ edit: ManifestEdit) {
    let written = edit.encoded(previousChecksum: 7)
    let bytes = written.bytes
    guard let read = try? ManifestEdit.decode(bytes.span) else {
      fail("re-encoded edit \(edit.number) failed to decode")
    }
    expect(read.edit == edit, "edit \(edit.number) does not round-trip")
    expect(
      read.previousChecksum == 7 && read.checksum == written.checksum
        && read.extent == bytes.count, "checksums or size of edit \(edit.number) do not round-trip")
  }

  /// Checks the documented invariants of `ManifestState`.
  private static func checkState(_ state: ManifestState) {
    expect(state.boots.count <= Boot.historyMax, "boot history is too long: \(state.boots.count)")
    for (a, b) in zip(state.segments, state.segments.dropFirst()) {
      guard let end = a.end else { fail("\(a.fileName) is active but is not the last segment") }
      expect(end.index == b.previousIndex, "\(b.fileName) does not begin where \(a.fileName) ends")
    }
    expect(state.segments.last.map { $0.end == nil } ?? true, "last segment is not active")
    for record in state.segments {
      guard let end = record.end else { continue }
      expect(end.index >= record.previousIndex, "\(record.fileName) ends before it begins")
      // Build a term table as the engine does when it opens the log. This traps if the decoder
      // accepted invalid term runs.
      var terms = TermTable(firstIndex: record.firstIndex, previousTerm: record.previousTerm)
      terms.append(TermRuns(end.termRuns), through: end.index)
      expect(terms.lastIndex == end.index, "\(record.fileName): term table is incomplete")
    }
  }

  /// Checks that rewriting the entire manifest, as recovery does, preserves its state.
  private static func checkRewriting(_ scan: ManifestScan) {
    let image = ManifestImage(
      state: scan.state, number: scan.lastEditNumber, preallocation: Layout.sector)
    do throws(FormatError) {
      let rescan = try ManifestCopy.scan(image.bytes)
      expect(
        rescan.isClean && rescan.lastEditNumber == scan.lastEditNumber,
        "rewritten manifest is not intact")
      expect(rescan.state == scan.state, "manifest state does not round-trip")
      expect(rescan.end == image.end, "rewritten manifest has the wrong end offset")
    } catch {
      fail("rewritten manifest failed to decode: \(error)")
    }
  }
}
