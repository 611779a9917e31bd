public import LogBuffers

/// Storage for the immutable objects of an `Archive`, such as a directory or a bucket.
///
/// Names consist of ASCII letters, digits, `-` and `.`, with one `/`. Several processes may use a
/// store concurrently. The methods block, and are never called on an event loop, so an
/// implementation that is based on an asynchronous client can wait for its requests.
public protocol ArchiveStore: Sendable {
  /// The location of the store, for messages. It must not contain credentials.
  var location: String { get }

  /// Stores an object of `size` bytes atomically and durably. An object may already exist, in which
  /// case it has the same contents.
  ///
  /// `chunks` returns the next part of the object, or `nil` after the last part. If it throws, the
  /// store must not create the object and must rethrow the error.
  func put(_ name: String, size: Int, chunks: () throws -> Bytes?) throws
  /// Returns part of an object, or `nil` if it does not exist. The result is shorter than `range`
  /// only at the end of the object.
  func get(_ name: String, range: Range<Int>) throws -> Bytes?
  /// Returns the names of all objects with their sizes in bytes.
  func list() throws -> [String: Int]
  /// Deletes an object durably. Succeeds if the object does not exist.
  func delete(_ name: String) throws
}
