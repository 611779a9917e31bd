/// A reply that a `SessionTable` can cache.
package protocol SessionReply: Sendable {
  /// The approximate memory in bytes. It must be the same on all replicas, and after the reply has
  /// been stored in a snapshot and restored.
  var memoryBytes: Int { get }
}
