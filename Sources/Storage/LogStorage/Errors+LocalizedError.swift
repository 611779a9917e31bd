#if canImport(FoundationEssentials)
  public import FoundationEssentials
#else
  public import Foundation
#endif

extension LogError: LocalizedError {
  /// The same text as `description`.
  public var errorDescription: String? { description }
}

extension StateError: LocalizedError {
  /// The same text as `description`.
  public var errorDescription: String? { description }
}
