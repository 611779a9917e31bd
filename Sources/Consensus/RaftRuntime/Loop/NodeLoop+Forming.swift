// A node whose directory belongs to no group yet: it meets the others, and founds one with them.
//
// What must always hold: what `ClusterBootstrap` has decided is on the disk before anybody is told.

import LogFormat
import LogStorage
import Logging
import RaftNode

extension NodeLoop {
  func form(_ file: BootstrapFile) {
    do throws(BootstrapError) {
      var forming = try ClusterBootstrap(
        settings.id, peers: settings.peers.map { ($0.id, $0.address) }, file: file)
      let effects = forming.start()
      stage = .forming(forming, file)
      announcement = forming.announcement
      meetPeers()
      execute(effects)
      if case .forming(let forming, _) = stage { tellWhoIsMissing(forming) }
    } catch {
      finish(NodeError(code: .invalidOptions, message: error.message))
    }
  }

  private func tellWhoIsMissing(_ forming: ClusterBootstrap) {
    let missing = forming.missing
    guard !missing.isEmpty else { return }
    logger.notice(
      "waiting for nodes that were never up, to found the group",
      metadata: ["nodes": "\(missing.map(String.init).joined(separator: " "))"])
  }

  func change(_ body: (inout ClusterBootstrap) -> [ClusterBootstrap.Effect]) {
    guard case .forming(var forming, let file) = stage else { return }
    let missing = forming.missing
    let effects = body(&forming)
    stage = .forming(forming, file)
    announcement = forming.announcement
    if forming.missing != missing { tellWhoIsMissing(forming) }
    execute(effects)
  }

  private func execute(_ effects: [ClusterBootstrap.Effect]) {
    for effect in effects {
      guard case .forming(let forming, let file) = stage else { return }
      let (directory, settings, seed) = (directory, settings, host.nextRandom())
      switch effect {
      case .save(let founders):
        let agreed = BootstrapFile(incarnation: file.incarnation, founders: founders)
        stage = .forming(forming, agreed)
        onDisk {
          try agreed.write(in: directory)
        } then: { [self] in
          change { $0.saved() }
        }
      case .announce: host.announce()
      case .form(let founders):
        logger.notice("the group is formed", metadata: ["group": "\(UID(ofGroupOf: founders))"])
        stage = .opening
        onDisk {
          try NodeOpener.form(
            founders, file, in: directory, options: settings.node, seed: seed,
            reporter: StorageReporter(self.logger))
        } then: { [self] in
          open(UID(ofGroupOf: founders))
        }
      case .fail(let error): finish(NodeError(code: .forming, message: error.message))
      }
    }
  }
}
