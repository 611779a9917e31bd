import ArgumentParser
import RaftLog

/// The command-line options that identify a node. Without any, the node runs alone.
public struct NodeArguments: ParsableArguments, Sendable {
  @Option(help: "The directory for all files of this node.")
  public var data = "data"

  @Option(help: "The ID of this node.")
  var id: NodeID = 1

  @Option(
    parsing: .upToNextOption, help: "ID=HOST:PORT of each initial member, including this node.",
    transform: parseMember)
  var members: [PeerAddress] = []

  @Option(parsing: .upToNextOption, help: "HOST:PORT of members of the cluster to join.")
  var join: [String] = []

  public init() {}

  /// The node's configuration. Its directory is inside `data`, which also holds other files.
  public var configuration: NodeConfiguration {
    var configuration = NodeConfiguration(id: id, directory: "\(data)/log", join: join)
    for member in members { configuration.members[member.id] = member.address }
    return configuration
  }
}

@Sendable func parseMember(_ text: String) throws -> PeerAddress {
  guard let member = PeerAddress(text) else { throw ValidationError("expected ID=HOST:PORT") }
  return member
}
