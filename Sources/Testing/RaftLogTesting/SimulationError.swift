/// A problem that a `TestCluster` has found.
public struct SimulationError: Error, Sendable, CustomStringConvertible {
  /// A category of failure. Future versions may add codes, so a `switch` needs a `default` case.
  public struct Code: Hashable, Sendable, CustomStringConvertible {
    /// The name of the code.
    public let description: String

    /// Two replicas have different states or outputs after applying the same entries.
    public static let diverged = Code(description: "diverged")
    /// A node has failed, for example because its state machine threw an error.
    public static let nodeFailed = Code(description: "nodeFailed")
    /// The workload threw an error that the faults do not explain, or never succeeded.
    public static let workloadFailed = Code(description: "workloadFailed")
    /// An operation did not finish within its limit of simulated time.
    public static let timedOut = Code(description: "timedOut")
    /// An argument is invalid.
    public static let invalidArgument = Code(description: "invalidArgument")
  }

  /// The category of the failure.
  public let code: Code
  /// A human-readable explanation. The wording may change.
  public let message: String
  /// The seed of the cluster. Create a cluster with this seed to reproduce the failure.
  public let seed: UInt64
  /// One line for each fault that `runWithFaults` injected, in order.
  public let faults: [String]
  /// The error of the node or the workload, if there is one.
  public let underlyingError: (any Error)?

  /// The seed, the message and the faults.
  public var description: String {
    (["seed \(seed): \(message)"] + faults).joined(separator: "\n  ")
  }
}
