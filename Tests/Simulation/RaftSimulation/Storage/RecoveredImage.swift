import LogBuffers
import LogFormat
import LogIO
import LogRecovery
import LogStorage
import SimulatedIO

/// The result of recovering a log from a simulated disk.
struct RecoveredImage {
  let plan: RecoveryPlan
  let model: LogModel

  var hardState: HardState { plan.opened.hardState }

  /// Runs the production recovery code on `disk`, then reads all entries.
  static func open(
    _ disk: SimulatedDisk, options: EngineOptions, seed: UInt64
  ) throws(SimulationFailure) -> RecoveredImage {
    let plan: RecoveryPlan
    // Recovery takes other steps when space is scarce.
    let (capacity, used) = (disk.capacity, disk.usedBytes)
    if seed % 2 == 1, used > options.segmentBytes { disk.capacity = capacity ?? 5 * used - 1 }
    defer { disk.capacity = capacity }
    do {
      plan = try LogOpener.open(disk, options: options, seed: seed, reporter: .silent)
    } catch {
      throw SimulationFailure(
        description: "the log failed to open: \(error)",
        isIOErrorOnOpen: error.storageError != nil)
    }
    return RecoveredImage(plan: plan, model: try read(disk))
  }

  /// Reads the log on `disk` without running recovery.
  static func read(_ disk: SimulatedDisk) throws(SimulationFailure) -> LogModel {
    guard let model = try read(disk, toleratesCorruption: false) else {
      throw SimulationFailure(description: "the recovered log is corrupt")
    }
    return model
  }

  /// Reads the log on `disk`. Returns `nil` if an entry is corrupt and `toleratesCorruption` is
  /// `true`.
  static func read(
    _ disk: SimulatedDisk, toleratesCorruption: Bool
  ) throws(SimulationFailure) -> LogModel? {
    do {
      let diagnosis = Diagnosis(try DirectoryEvidence.collect(disk))
      guard let view = LogView(diagnosis, in: disk) else {
        throw SimulationFailure(description: "no manifest exists after recovery")
      }
      if let finding = diagnosis.findings.first(where: { $0.verdict.severity > .recoverable }) {
        throw SimulationFailure(description: "unexpected finding after recovery: \(finding)")
      }
      var model = LogModel(
        firstIndex: view.firstIndex, previousTerm: view.state.previousTerm, entries: [])
      try view.replay { entries in
        for entry in entries {
          guard entry.index == model.lastIndex + 1 else {
            throw SimulationFailure(
              description: "expected entry \(model.lastIndex + 1), found entry \(entry.index)")
          }
          model.append(entry.payload, term: entry.term)
        }
        return true
      }
      return model
    } catch let failure as SimulationFailure {
      throw failure
    } catch let error as LogError where toleratesCorruption && error.code == .corrupt {
      return nil
    } catch {
      throw SimulationFailure(description: "the recovered log cannot be read: \(error)")
    }
  }

  /// Checks that the recovered state meets the expectation and that a crash explains every finding.
  func check(_ expectation: RecoveryExpectation, hasGarbage: Bool) throws(SimulationFailure) {
    guard expectation.logs.contains(model) else {
      throw SimulationFailure(
        description: "recovered entries \(model.firstIndex)-\(model.lastIndex) match none of the "
          + "\(expectation.logs.count) valid states; the acknowledged entries were "
          + "\(expectation.logs[0].firstIndex)-\(expectation.logs[0].lastIndex)")
    }
    guard expectation.hardStates.contains(hardState) else {
      throw SimulationFailure(
        description: "recovered \(hardState), expected one of \(expectation.hardStates)")
    }
    for finding in plan.findings where !isExplainedByCrash(finding.verdict, hasGarbage: hasGarbage)
    {
      throw SimulationFailure(description: "a crash was misdiagnosed as \(finding)")
    }
  }

  /// Returns whether a crash alone, without corruption of synced data, can produce the verdict.
  private func isExplainedByCrash(_ verdict: Verdict, hasGarbage: Bool) -> Bool {
    switch verdict {
    case .corruptBatch, .corruptOrder, .corruptManifest, .manifestLost, .voteLost, .lostFile,
      .unlistedContinuation, .unsupported, .foreign, .badHeader, .badFooter, .inputOutput,
      .unusedSpace:
      false
    case .ambiguousTail: hasGarbage
    default: true
    }
  }
}
