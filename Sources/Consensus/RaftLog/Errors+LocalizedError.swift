public import RaftRuntime

#if canImport(FoundationEssentials)
  public import FoundationEssentials
#else
  public import Foundation
#endif

extension ReplicatedLogError: LocalizedError {
  /// The same text as `description`.
  public var errorDescription: String? { description }
}

extension NodeError: LocalizedError {
  /// The same text as `description`.
  public var errorDescription: String? { description }
}
