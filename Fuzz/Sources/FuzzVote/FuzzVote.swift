// Fuzzes recovery of the hard state. The input replaces both vote files in a sample log directory.
//
// Input layout:
//
//   offset size
//        0    1  sample directory
//        1    1  bit 0: omit the first file
//                bit 1: omit the second file
//                bit 2: append an extra byte to the first file
//        2  512  first file
//      514       second file
//
// Checked properties:
// - Recovery uses the valid file with the highest generation.
// - If neither file is valid or the files conflict, recovery advances the term, so that the node
//   cannot vote twice in one term. The files conflict if they have the same generation but
//   different contents.
// - The log opens, unless a vote file has a newer format, a vote file belongs to a cluster member,
//   a vote file references a missing manifest edit, or the files conflict and the term is too high
//   to advance.

import FuzzSupport
import LogBuffers
import LogFormat
import LogRecovery
import LogStorage
import SimulatedIO

/// Writes the seed corpus and exits if `FUZZ_SEEDS` is set.
@c(LLVMFuzzerInitialize)
public func initialize(_: UnsafeMutableRawPointer?, _: UnsafeMutableRawPointer?) -> CInt {
  SeedCorpus.writeIfRequested(VoteInput.seeds)
}

/// Runs one input and traps if a check fails.
@c(LLVMFuzzerTestOneInput)
public func testOneInput(_ data: UnsafeRawPointer?, _ size: Int) -> CInt {
  unsafe fuzz(data, size) { VoteInput($0).map { VoteCheck($0).run() } }
}

/// Mutates an input in place and returns its new size in bytes.
@c(LLVMFuzzerCustomMutator)
public func mutate(
  _ data: UnsafeMutableRawPointer?, _ size: Int, _ sizeMax: Int, _ seed: UInt32
) -> Int {
  unsafe Mutation.run(data, size, sizeMax, seed) { mutation in
    let second = VoteInput.headerBytes + Layout.voteFile
    switch mutation.randomBelow(8) {
    case 0: mutation.mutateAll()
    case 1: mutation.mutate(0..<VoteInput.headerBytes)
    case 2, 3, 4:
      mutation.mutate(VoteInput.headerBytes..<VoteInput.headerBytes + VotePatch.fieldBytes)
    default: mutation.mutate(second..<second + VotePatch.fieldBytes)
    }
    guard var input = VoteInput(mutation.bytes) else { return }
    let fixups = Fixups.random(using: &mutation.random)
    VotePatch.fixUp(&input.first, fixups)
    VotePatch.fixUp(&input.second, fixups)
    mutation.bytes = input.encoded
  }
}

private struct VoteInput {
  static let headerBytes = 2

  var options: [UInt8]
  var first: [UInt8]
  var second: [UInt8]

  init?(_ bytes: [UInt8]) {
    guard bytes.count >= Self.headerBytes else { return nil }
    let split = min(Self.headerBytes + Layout.voteFile, bytes.count)
    options = Array(bytes[..<Self.headerBytes])
    first = Array(bytes[Self.headerBytes..<split])
    second = Array(bytes[split...])
  }

  var encoded: [UInt8] { options + first + second }

  var sample: SampleDirectory { SampleDirectory.selected(by: options[0]) }

  /// The vote files that replace those of the sample.
  var files: [SampleFile] {
    var files: [SampleFile] = []
    let flags = options[1]
    if flags & 1 == 0 {
      let bytes = first + (flags & 4 == 0 ? [] : [0])
      files.append(SampleFile(name: VoteFile.names[0], bytes: Bytes(bytes)))
    }
    if flags & 2 == 0 {
      files.append(SampleFile(name: VoteFile.names[1], bytes: Bytes(second)))
    }
    return files
  }

  static func seeds() -> [SeedCorpus.Seed] {
    var seeds: [SeedCorpus.Seed] = []
    for (i, sample) in SampleDirectory.all.enumerated() {
      guard let bytes = sample.file(VoteFile.names[0])?.bytes,
        let vote = try? VoteFile(decoding: bytes.span)
      else { fail("sample \(sample.name) has no valid vote file") }
      var later = vote
      later.generation += 1
      later.state = HardState(term: vote.state.term + 1, vote: 4)
      var other = vote
      other.state.vote = 5
      var last = later
      last.state.term = Layout.indexMax
      for (name, second) in [("same", vote), ("later", later), ("other", other), ("last", last)] {
        for flags: UInt8 in [0, 1, 2] {
          let header = [UInt8(i), flags]
          seeds.append(
            ("\(sample.name)-\(name)-\(flags)", header + bytes.array + second.encoded().array))
        }
      }
    }
    return seeds
  }
}

private struct VoteCheck {
  private let disk: SimulatedDisk
  private let copies: [VoteCopy]

  init(_ input: VoteInput) {
    disk = SampleDirectory.disk(input.sample.files.filter { !$0.isVote } + input.files)
    copies = Self.read(disk)
  }

  private static func read(_ disk: SimulatedDisk) -> [VoteCopy] {
    VoteFile.names.map { name in
      do {
        return try VoteCopy.read(name, in: disk)
      } catch {
        fail("reading \(name) failed: \(error)")
      }
    }
  }

  func run() {
    for file in copies.compactMap(\.file) { checkEncoding(file) }
    let contents = DirectoryContents(disk)
    contents.expectOnly(SampleDirectory.written)
    // The evidence excludes vote files that belong to another directory.
    let validFiles = contents.diagnosis.evidence.votes.compactMap(\.file)
    guard let running = open(validFiles) else { return }
    let hardState = running.plan.opened.hardState
    checkRecoveredState(hardState, from: validFiles, lastTerm: running.plan.opened.active.end.term)
    let newest = Self.read(disk).compactMap(\.file).max { $0.generation < $1.generation }
    expect(newest?.state == hardState, "hard state on disk differs from the recovered hard state")
    checkNextVote(running, hardState)
  }

  private func checkEncoding(_ file: VoteFile) {
    do throws(FormatError) {
      let decoded = try VoteFile(decoding: file.encoded().span)
      expect(decoded == file, "vote file does not round-trip")
    } catch {
      fail("re-encoded vote file failed to decode: \(error)")
    }
  }

  /// Returns whether the files have the same generation but different contents, in which case the
  /// actual vote is unknown.
  private static func hasConflict(_ files: [VoteFile]) -> Bool {
    files.count == 2 && files[0].generation == files[1].generation && files[0] != files[1]
  }

  private func open(_ validFiles: [VoteFile]) -> RunningLog? {
    do {
      return try RunningLog(opening: disk, options: .tiny, seed: 1)
    } catch {
      let hasUnsupportedFormat = copies.contains {
        if case .unsupported = $0 { true } else { false }
      }
      // The directory of a cluster member cannot be opened as a standalone log.
      let isClusterMember = copies.contains { $0.file?.isClusterMember == true }
      // Recovery resolves a conflict by advancing the term, which is impossible at the maximum.
      let isTermExhausted =
        Self.hasConflict(validFiles) && validFiles.contains { $0.state.term == Layout.indexMax }
      // A vote file that references a later manifest edit proves that the manifest is outdated.
      let lastEdit = (try? DirectoryEvidence.collect(disk))?.manifest?.lastEditNumber ?? .max
      let isManifestOutdated =
        copies.contains { $0.file?.manifestEdit ?? 0 > lastEdit }
        && error.findings.contains { $0.verdict == .corruptManifest }
      expect(
        isManifestOutdated || hasUnsupportedFormat && error.code == .unsupported
          || isClusterMember && error.code == .foreign
          || isTermExhausted && error.code == .corrupt,
        "vote files prevented the log from opening: \(error)")
      return nil
    }
  }

  private func checkRecoveredState(
    _ hardState: HardState, from files: [VoteFile], lastTerm: Term
  ) {
    if !Self.hasConflict(files), let newest = files.max(by: { $0.generation < $1.generation }) {
      expect(hardState == newest.state, "recovered \(hardState), expected \(newest.state)")
      return
    }
    let highest = max(files.map(\.state.term).max() ?? 0, lastTerm)
    expect(
      hardState.term > highest && hardState.vote == nil,
      "vote was lost in term \(highest), but the recovered \(hardState) allows a second vote")
  }

  /// Saves a vote in the next term and checks that the vote survives a process kill. If the next
  /// term exceeds the maximum, checks that the engine rejects the vote instead.
  private func checkNextVote(_ running: RunningLog, _ before: HardState) {
    let later = HardState(term: before.term + 1, vote: 9)
    guard later.term <= Layout.indexMax else {
      expectRejection(running, later)
      return
    }
    do {
      _ = try running.engine.save(later)
      running.pump()
      let reopened = try RunningLog(opening: disk, options: .tiny, seed: 3)
      expect(reopened.plan.opened.hardState == later, "saved vote was lost after a restart")
    } catch {
      fail("failed to save a vote and reopen the log: \(error)")
    }
  }

  private func expectRejection(_ running: RunningLog, _ later: HardState) {
    do {
      _ = try running.engine.save(later)
      fail("term \(later.term) exceeds the maximum but was accepted")
    } catch {
      expect(error.code == .outOfRange, "wrong error for term \(later.term): \(error)")
    }
  }
}
