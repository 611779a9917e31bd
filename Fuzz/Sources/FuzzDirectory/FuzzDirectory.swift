// Fuzzes recovery and repair by applying a sequence of faults to a sample log directory.
//
// Input layout:
//
//   offset size
//        0    1  sample directory
//        1    1  bit 0: scan as if a writer were running
//                bit 1: repair keeps the entries after the damage instead of those before it
//        2  8*n  fault records, applied in order (see `DirectoryMutant`)
//
// Checked properties:
// - No input causes a crash, and every entry that is read was once appended to a sample log.
// - The log either refuses to open or accepts appends after recovery.
// - Every missing entry is reported by a finding. This check is skipped if bit 0 is set or if the
//   faults may be undetectable (see `DirectoryMutant.isDamageDetectable`).

import FuzzSupport
import LogRecovery
import SimulatedIO

/// Writes the seed corpus and exits if `FUZZ_SEEDS` is set.
@c(LLVMFuzzerInitialize)
public func initialize(_: UnsafeMutableRawPointer?, _: UnsafeMutableRawPointer?) -> CInt {
  SeedCorpus.writeIfRequested(DirectoryMutant.seeds)
}

/// Runs one input and traps if a check fails.
@c(LLVMFuzzerTestOneInput)
public func testOneInput(_ data: UnsafeRawPointer?, _ size: Int) -> CInt {
  unsafe fuzz(data, size) { DirectoryRun($0)?.run() }
}

/// Mutates an input in place and returns its new size in bytes.
@c(LLVMFuzzerCustomMutator)
public func mutate(
  _ data: UnsafeMutableRawPointer?, _ size: Int, _ sizeMax: Int, _ seed: UInt32
) -> Int {
  unsafe Mutation.run(data, size, sizeMax, seed) { mutation in
    mutation.mutateRecords(
      headerBytes: DirectoryMutant.headerBytes, recordBytes: DirectoryMutant.recordBytes)
  }
}

/// Runs the checks for one input.
private struct DirectoryRun {
  private let input: [UInt8]
  private let mutant: DirectoryMutant

  init?(_ input: [UInt8]) {
    guard let mutant = DirectoryMutant(input) else { return nil }
    self.input = input
    self.mutant = mutant
  }

  func run() {
    mutant.disk().expectReadersAgree(isForged: !mutant.isDamageDetectable)
    var check = DirectoryCheck(mutant.disk(), written: SampleDirectory.written)
    check.isLive = input[1] & 1 != 0
    check.keep = input[1] & 2 == 0 ? .before : .after
    check.hasBadSectors = !mutant.faults.isEmpty
    let outcome = check.run()
    guard mutant.isDamageDetectable, !check.isLive else { return }
    let losses = LossCheck.selected(by: input[0])
    let findings = outcome.before.diagnosis.findings
    losses.expectLossesCovered(outcome.before, by: findings)
    if let opened = outcome.opened {
      // Recovery does not read every byte, so include the findings of the full scan.
      let all = findings + opened.plan.findings + opened.fullScan.diagnosis.findings
      losses.expectLossesCovered(opened.after, by: all)
      losses.expectLossesCovered(opened.fullScan, by: all)
    }
  }
}
