import RaftSimulation
package import SimulatedIO

extension SimulatedDisk {
  /// Traps unless all readers agree on a copy of this disk. See `ReaderOracle`.
  package func expectReadersAgree(isForged: Bool) {
    do {
      try ReaderOracle(state, faults: faults, isForged: isForged)
    } catch {
      fail(error.description)
    }
  }
}
