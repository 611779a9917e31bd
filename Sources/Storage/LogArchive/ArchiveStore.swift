public import LogBuffers

/// Storage for the immutable objects of an `Archive`, such as a directory or a bucket.
///
/// Names consist of ASCII letters, digits, `-` and `.`, with one `/`. Several processes may use a
/// store concurrently. The methods block, and are never called on an event loop, so an
/// implementation that is based on an asynchronous client can wait for its requests.
public protocol ArchiveStore: Sendable {
  /// The location of the store, for messages. It must not contain credentials.
  var location: String { get }

  /// Stores an object of `size` bytes atomically and durably. It replaces an object with the same
  /// name, which has the same contents unless it is damaged.
  ///
  /// `chunks` returns the next part of the object, or `nil` after the last part. If it throws, the
  /// store must not create the object and must rethrow the error.
  func put(_ name: String, size: Int, chunks: () throws -> Bytes?) throws
  /// Returns part of an object, or `nil` if it does not exist. The result is shorter than `range`
  /// only at the end of the object.
  func get(_ name: String, range: Range<Int>) throws -> Bytes?
  /// Passes the name and the size in bytes of each object to `visit`, in any order, and rethrows its
  /// errors.
  func list(_ visit: (_ name: String, _ size: Int) throws -> Void) throws
  /// Deletes an object. Succeeds if the object does not exist.
  func delete(_ name: String) throws
}
