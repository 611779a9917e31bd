public import LogBuffers

#if canImport(FoundationEssentials)
  public import FoundationEssentials
#else
  public import Foundation
#endif

extension Bytes: ContiguousBytes, DataProtocol {
  /// The buffer itself, which is always contiguous.
  public var regions: CollectionOfOne<Bytes> { CollectionOfOne(self) }

  /// Calls `body` with a pointer to the bytes, which is valid only during the call.
  public func withUnsafeBytes<Result>(
    _ body: (UnsafeRawBufferPointer) throws -> Result
  ) rethrows -> Result {
    try unsafe span.withUnsafeBytes(body)
  }
}
