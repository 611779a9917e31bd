// A node that is to join a group: it asks for that group, and is a member once one of its members has added it.
//
// What must always hold: a directory belongs to one group for ever, and that is on its disk before its node listens to any
// member.

import LogFormat
import LogStorage
import Logging
import RaftNode

extension NodeLoop {
  func join(_ file: BootstrapFile) {
    guard file.founders == nil else {
      return finish(
        NodeError(
          code: .invalidOptions,
          message:
            "the node of \(settings.path) has agreed to found a group, and may not join another: start it as "
            + "before, or choose an empty directory"))
    }
    stage = .joining(file)
    announcement = PeerIdentity(id: settings.id, incarnation: file.incarnation)
    meetPeers()
    logger.notice(
      "asking for the group to join",
      metadata: ["at": "\(settings.join.map(\.address).joined(separator: " "))"])
    host.connect(settings.join.map { PeerAddress(id: 0, host: $0.host, port: $0.port) })
  }

  /// Somebody answers where members of the group should be.
  func join(_ other: PeerIdentity) throws(HandshakeError) {
    guard case .joining(let file) = stage else { return }
    guard other.isFormed, let group = other.group else {
      throw .notBootstrapped(other.id)
    }
    host.disconnect(0)
    stage = .opening
    let (directory, options, seed) = (directory, settings.node, host.nextRandom())
    onDisk {
      try NodeOpener.join(
        group, file, in: directory, options: options, seed: seed,
        reporter: StorageReporter(self.logger))
    } then: { [self] in
      open(group)
    }
  }
}
