import LogBuffers
package import LogIO
import SystemPackage

/// A fault to inject into a `SimulatedDisk`.
///
/// Call numbers start at 1 and count from the creation of the disk. Mutations, writes, file syncs
/// and reads each have their own counter.
package enum SimulatedFault: Sendable, Hashable {
  /// The given mutating call fails and has no effect.
  case fail(call: Int, errno: Int32)
  /// The given mutating call and all later mutating calls fail and have no effect.
  case failPersistently(from: Int, errno: Int32)
  /// The given write stores half of its bytes, then fails with `ENOSPC`.
  case shortWrite(call: Int)
  /// The given file sync fails with `EIO` and marks the dirty pages clean, as Linux does. A retry
  /// therefore succeeds without writing those pages.
  case syncDropsPages(call: Int)
  /// Reads of the sector fail with `EIO` until a write covers the entire sector, which models
  /// sector remapping. The fault follows the file across renames.
  case unreadable(file: String, sector: Int)
  /// The given read fails. A retry succeeds.
  case failRead(call: Int, errno: Int32)
  /// The file exists but cannot be opened. It can still be removed or replaced.
  case unopenable(file: String, errno: Int32)
  /// The file cannot be created, however much space is free.
  case uncreatable(file: String, errno: Int32)
}

/// An in-memory `StorageDirectory` with deterministic fault injection.
///
/// This class is not thread-safe. Use `SharedDisk` to access a disk from several threads.
package final class SimulatedDisk: StorageDirectory, @unchecked Sendable {
  package let path = "simulated"
  package var state: DiskState
  /// Receives the current state before each mutating call, so that a test can simulate a crash
  /// between any two calls.
  package var willMutate: ((DiskState) -> Void)?
  package var faults: [SimulatedFault] = []
  /// The maximum total size of all files in bytes, or `nil` for no limit.
  package var capacity: Int?
  /// The number of mutating calls: creates, writes, resizes, renames, removals and syncs.
  package private(set) var mutationCount = 0
  package private(set) var writeCount = 0
  package private(set) var syncCount = 0
  package private(set) var readCount = 0
  /// The number of calls that failed because of an injected fault or a full disk.
  package private(set) var failureCount = 0
  /// The number of calls that failed because they would have exceeded `capacity`.
  package private(set) var diskFullErrors = 0
  package private(set) var transientReadFailures = 0
  package private(set) var failedSyncs = 0
  package private(set) var shortWrites = 0
  private var isLockHeld = false
  /// The inodes that have lost their name, and still have their content.
  private var unlinked: [Int] = []
  /// An object for each inode, to which its open files refer.
  private var references: [Int: Reference] = [:]

  fileprivate final class Reference {}

  package init(_ state: DiskState) { self.state = state }

  package convenience init() { self.init(DiskState()) }

  /// Makes the next file sync fail and mark its dirty pages clean without writing them.
  package func failNextSync() { faults.append(.syncDropsPages(call: syncCount + 1)) }

  /// Makes mutating calls fail with `EIO`, starting with the `count`-th call from now.
  package func failPersistently(startingAtCall count: Int) {
    faults.append(.failPersistently(from: mutationCount + count, errno: 5))
  }

  /// Removes all faults and the capacity limit, and resets the failure counters.
  package func clearFaults() {
    faults = []
    failureCount = 0
    capacity = nil
    diskFullErrors = 0
    transientReadFailures = 0
    failedSyncs = 0
    shortWrites = 0
  }

  /// Returns a copy of the disk after a process crash, which preserves unsynced writes.
  package func afterProcessCrash() -> SimulatedDisk { SimulatedDisk(state) }

  /// Returns a copy of the disk after a power loss that discards all unsynced changes.
  package func afterPowerLoss() -> SimulatedDisk { SimulatedDisk(state.synced) }

  /// The total size of all files.
  package var usedBytes: Int {
    state.entries.values.reduce(0) { $0 + state.inodes[$1].content.count }
  }

  package var freeBytes: UInt64 { capacity.map { UInt64(clamping: $0 - usedBytes) } ?? .max }

  private func beginMutation(
    _ operation: StorageError.Operation, _ name: String
  ) throws(StorageError) {
    willMutate?(state)
    mutationCount += 1
    for fault in faults {
      if case .fail(let call, let errno) = fault, call == mutationCount {
        throw recordFailure(operation, name, errno)
      }
      if case .failPersistently(let first, let errno) = fault, mutationCount >= first {
        throw recordFailure(operation, name, errno)
      }
    }
  }

  /// Counts a failed call and returns the error to throw.
  private func recordFailure(
    _ operation: StorageError.Operation, _ name: String, _ errno: Int32, at offset: Int? = nil
  ) -> StorageError {
    failureCount += 1
    return StorageError(
      operation, path: "\(path)/\(name)", errno: Errno(rawValue: errno), offset: offset)
  }

  // MARK: StorageDirectory

  package func open(_ name: String, _ access: FileAccess) throws(StorageError) -> any StorageFile {
    for fault in faults {
      if case .unopenable(let file, let errno) = fault, file == name, access != .create {
        throw recordFailure(.open, name, errno)
      }
      if case .uncreatable(name, let errno) = fault, access == .create {
        throw recordFailure(.open, name, errno)
      }
    }
    switch access {
    case .read, .update:
      guard let inode = state.entries[name] else {
        throw StorageError(.open, path: "\(path)/\(name)", errno: .noSuchFileOrDirectory)
      }
      return SimulatedFile(self, inode, name)
    case .create:
      try beginMutation(.open, name)
      guard state.entries[name] == nil else {
        throw StorageError(.open, path: "\(path)/\(name)", errno: .fileExists)
      }
      state.inodes.append(SimulatedInode())
      state.link(name, state.inodes.count - 1)
      return SimulatedFile(self, state.inodes.count - 1, name)
    }
  }

  package func list() throws(StorageError) -> [FileInfo] {
    state.entries.filter { !$0.key.isInSubdirectory }
      .map { FileInfo(name: $0.key, size: state.inodes[$0.value].content.count) }
      .sorted { $0.name < $1.name }
  }

  package func rename(_ from: String, to: String) throws(StorageError) {
    try beginMutation(.rename, from)
    guard let inode = state.entries[from] else {
      throw StorageError(.rename, path: "\(path)/\(from)", errno: .noSuchFileOrDirectory)
    }
    state.entries[from] = nil
    if let replaced = state.entries.updateValue(inode, forKey: to) { unlinked.append(replaced) }
    dropFaults(of: to)
    moveFaults(from, to: to)
    // Record a single change, so that a crash leaves exactly one of the two names.
    state.pendingEntries.append(.move(from, to, inode))
  }

  package func remove(_ name: String) throws(StorageError) {
    guard let inode = state.entries[name] else {
      throw StorageError(.remove, path: "\(path)/\(name)", errno: .noSuchFileOrDirectory)
    }
    try beginMutation(.remove, name)
    state.unlink(name)
    unlinked.append(inode)
    dropFaults(of: name)
  }

  package func makeDirectory(_ name: String) throws(StorageError) {}

  package func sync(_ subdirectory: String?) throws(StorageError) {
    try beginMutation(.syncDirectory, subdirectory ?? ".")
    state.syncEntries(prefix: subdirectory.map { "\($0)/" } ?? "")
    if state.pendingEntries.isEmpty { freeUnlinkedInodes() }
  }

  /// Frees the memory of the files that are closed, and that no crash can bring back.
  private func freeUnlinkedInodes() {
    guard !unlinked.isEmpty else { return }
    let linked = Set(state.entries.values).union(state.durableEntries.values)
    for inode in exchange(&unlinked, with: [])
    where inode < state.inodes.count && !linked.contains(inode) {
      if isKnownUniquelyReferenced(&references[inode, default: Reference()]) {
        (state.inodes[inode], references[inode]) = (SimulatedInode(), nil)
      } else {
        unlinked.append(inode)
      }
    }
  }

  fileprivate func reference(to inode: Int) -> Reference {
    let reference = references[inode] ?? Reference()
    references[inode] = reference
    return reference
  }

  package func lock() throws(StorageError) -> any DirectoryLock {
    guard !isLockHeld else { throw StorageError(.lock, path: path, errno: .wouldBlock) }
    isLockHeld = true
    return SimulatedLock(self)
  }

  package func isLocked() throws(StorageError) -> Bool { isLockHeld }

  fileprivate func unlock() { isLockHeld = false }

  // MARK: Per-file faults

  private func dropFaults(of name: String) {
    faults.removeAll { fault in
      switch fault {
      case .unreadable(let file, _), .unopenable(let file, _): file == name
      default: false
      }
    }
  }

  private func moveFaults(_ from: String, to name: String) {
    faults = faults.map { fault in
      switch fault {
      case .unreadable(from, let sector): .unreadable(file: name, sector: sector)
      case .unopenable(from, let errno): .unopenable(file: name, errno: errno)
      default: fault
      }
    }
  }

  private func remapSectors(of name: String, in written: Range<Int>, size: Int) {
    faults.removeAll { fault in
      guard case .unreadable(let file, let sector) = fault, file == name else { return false }
      let range = DiskState.byteRange(sector, size)
      return written.lowerBound <= range.lowerBound && written.upperBound >= range.upperBound
    }
  }

  // MARK: Files

  fileprivate func read(
    _ inode: Int, _ name: String, _ count: Int, _ offset: Int
  ) throws(StorageError) -> Bytes {
    readCount += 1
    // A deleted file stays readable only while the disk has room for it.
    if state.entries[name] != inode, size(inode) > freeBytes, !state.entries.values.contains(inode)
    {
      throw StorageError(reclaimed: "\(path)/\(name)")
    }
    let end = min(offset + count, state.inodes[inode].content.count)
    guard offset < end else { return Bytes() }
    for fault in faults {
      if case .failRead(let call, let errno) = fault, call == readCount {
        transientReadFailures += 1
        throw recordFailure(.read, name, errno, at: offset)
      }
      if case .unreadable(let file, let sector) = fault, file == name,
        sector * DiskState.sectorBytes < end, (sector + 1) * DiskState.sectorBytes > offset
      {
        throw recordFailure(.read, name, Errno.ioError.rawValue, at: offset)
      }
    }
    let content = state.inodes[inode].content
    return unsafe Bytes(copying: content.span.bytes.extracting(offset..<end))
  }

  fileprivate func write(
    _ inode: Int, _ name: String, _ bytes: Bytes, _ offset: Int
  ) throws(StorageError) {
    try beginMutation(.write, name)
    writeCount += 1
    try checkCapacity(inode, name, offset + bytes.count)
    for fault in faults {
      if case .shortWrite(let call) = fault, call == writeCount {
        shortWrites += 1
        state.inodes[inode].write(bytes[0..<bytes.count / 2].span, at: offset)
        throw recordFailure(.write, name, Errno.noSpace.rawValue, at: offset)
      }
    }
    state.inodes[inode].write(bytes.span, at: offset)
    remapSectors(of: name, in: offset..<offset + bytes.count, size: size(inode))
  }

  /// Simulates a zero fill, which must never overwrite data. Traps unless the range already
  /// contains only zeros, so there is nothing to write.
  fileprivate func checkZeros(_ inode: Int, _ name: String, _ offset: Int, _ count: Int) {
    let range = offset..<min(offset + count, size(inode))
    guard !range.isEmpty else { return }
    let content = state.inodes[inode].content
    let isZero = content.rawSpan.extracting(range).isZero
    precondition(
      isZero,
      "zero fill would overwrite data in \(name)")
  }

  /// Throws `ENOSPC` if growing the file to `size` would exceed `capacity`.
  fileprivate func checkCapacity(_ inode: Int, _ name: String, _ size: Int) throws(StorageError) {
    let growth = max(0, size - state.inodes[inode].content.count)
    if let capacity, growth > 0, usedBytes + growth > capacity {
      diskFullErrors += 1
      throw recordFailure(.write, name, Errno.noSpace.rawValue)
    }
  }

  fileprivate func sync(_ inode: Int, _ name: String) throws(StorageError) {
    try beginMutation(.sync, name)
    syncCount += 1
    for fault in faults {
      if case .syncDropsPages(let call) = fault, call == syncCount {
        // Mark the pages clean without making them durable.
        state.inodes[inode].dirtySectors = []
        failedSyncs += 1
        throw recordFailure(.sync, name, Errno.ioError.rawValue)
      }
    }
    state.inodes[inode].syncPending()
  }

  fileprivate func size(_ inode: Int) -> Int { state.inodes[inode].content.count }

  fileprivate func resize(_ inode: Int, _ name: String, _ size: Int) throws(StorageError) {
    try beginMutation(.truncate, name)
    try checkCapacity(inode, name, size)
    state.inodes[inode].resize(to: size)
  }
}

private final class SimulatedFile: StorageFile, @unchecked Sendable {
  private let disk: SimulatedDisk
  private let inode: Int
  private let name: String
  private let reference: SimulatedDisk.Reference

  init(_ disk: SimulatedDisk, _ inode: Int, _ name: String) {
    self.disk = disk
    self.inode = inode
    self.name = name
    reference = disk.reference(to: inode)
  }

  func read(_ count: Int, at offset: Int) throws(StorageError) -> Bytes {
    try disk.read(inode, name, count, offset)
  }
  func write(_ bytes: Bytes, at offset: Int) throws(StorageError) {
    try disk.write(inode, name, bytes, offset)
  }
  func write(_ bytes: Bytes, at offset: Int, trailingZeros count: Int) throws(StorageError) {
    if !bytes.isEmpty { try disk.write(inode, name, bytes, offset) }
    disk.checkZeros(inode, name, offset + bytes.count, count)
  }
  func sync() throws(StorageError) { try disk.sync(inode, name) }
  func size() throws(StorageError) -> Int { disk.size(inode) }
  func truncate(to size: Int) throws(StorageError) { try disk.resize(inode, name, size) }
  func extendWithZeros(to size: Int) throws(StorageError) {
    if size > disk.size(inode) { try disk.resize(inode, name, size) }
  }
}

private final class SimulatedLock: DirectoryLock, @unchecked Sendable {
  private weak var disk: SimulatedDisk?

  init(_ disk: SimulatedDisk) { self.disk = disk }

  func release() {
    disk?.unlock()
    disk = nil
  }

  deinit { release() }
}
