import LogArchive
package import LogBuffers
import LogIO
import Synchronization
import SystemPackage

/// An `ArchiveStore` in memory, whose requests take no time.
package final class SimulatedArchiveStore: ArchiveStore {
  package struct Unavailable: Error { package init() {} }

  private let state = Mutex((objects: [String: Bytes](), isAvailable: true, capacity: Int.max))

  package init() {}

  package var location: String { "simulated" }

  /// While this is false, every request fails without an effect.
  package var isAvailable: Bool {
    get { state.withLock { $0.isAvailable } }
    set { state.withLock { $0.isAvailable = newValue } }
  }

  /// The total size of the objects, beyond which a put fails.
  package var capacity: Int {
    get { state.withLock { $0.capacity } }
    set { state.withLock { $0.capacity = newValue } }
  }

  package var usedBytes: Int { state.withLock { $0.objects.values.reduce(0) { $0 + $1.count } } }

  package func put(_ name: String, size: Int, chunks: () throws -> Bytes?) throws {
    let contents = try Self.collect(chunks)
    precondition(contents.count == size, "\(name) has \(contents.count) bytes instead of \(size)")
    guard capacity == .max || usedBytes + size <= capacity else {
      throw StorageError(.write, path: name, errno: .noSpace)
    }
    try request { $0[name] = contents }
  }

  package func get(_ name: String, range: Range<Int>) throws -> Bytes? {
    try request { $0[name] }.map { $0[range.clamped(to: 0..<$0.count)] }
  }

  package func list() throws -> [String: Int] { try request { $0.mapValues(\.count) } }

  package func list(_ visit: (String, Int) throws -> Void) throws {
    for (name, size) in try list().sorted(by: <) { try visit(name, size) }
  }

  package func delete(_ name: String) throws { try request { $0[name] = nil } }

  /// Concatenates the chunks of an object.
  package static func collect(_ chunks: () throws -> Bytes?) throws -> Bytes {
    var contents: [UInt8] = []
    while let chunk = try chunks() { contents += chunk.array }
    return Bytes(contents)
  }

  private func request<Value: Sendable>(_ body: (inout [String: Bytes]) -> Value) throws -> Value {
    try state.withLock { state in
      guard state.isAvailable else { throw Unavailable() }
      return body(&state.objects)
    }
  }
}
