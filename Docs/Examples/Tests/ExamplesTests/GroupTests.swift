import NIOPosix
import RaftLogTesting
import Testing

/// The snippets of the guide to groups.
@Suite struct GroupTests {
  @Test func groupsAreCreatedMovedAndDeleted() async throws {
    let hosts = try TestHosts(hosts: 3, seed: 7) { configuration in
      GroupHost(configuration) {
        ReplicatedStateMachine(Inventory(), codec: .json, configuration: $0)
      }
    }
    try hosts.join(4)
    try hosts.join(5)
    try await hosts.run {
      let host = hosts[1]
      let shop = try await host.create("shop-42", members: [1, 2, 3])
      try await shop.perform(.restock(count: 5))
      let available = try await host.group("shop-42")?.read { $0.available }
      #expect(available == 5)

      var address = hosts.address(of: 4)
      try await host.addHost(4, at: address)
      try await host.move("shop-42", from: 3, to: 4)

      hosts.cutPower(of: 2)
      address = hosts.address(of: 5)
      try await host.replaceHost(2, with: 5, at: address)
      #expect(try await hosts[5].group("shop-42")?.read { $0.available } == 5)
    }
  }

  @Test func groupIsRestored() async throws {
    let temporary = TemporaryDirectory()
    let backups = "\(temporary.path)/backups"
    let configuration = HostConfiguration(
      id: 1, directory: "\(temporary.path)/data", hosts: [1: "127.0.0.1:\(try await freePort())"])
    let host = GroupHost(configuration) {
      ReplicatedStateMachine(Inventory(), codec: .json, configuration: $0)
    }
    try await host.withRunning {
      let members: Set<NodeID> = [1]
      try await host.create("shop-42", members: members).perform(.restock(count: 5))
      try await host.backUp { group in try Archive(url: "\(backups)/\(group)") }
      try await host.group("shop-42")?.perform(.restock(count: 1))
      let archive = try await Archive(url: "\(backups)/\(host.placement(of: "shop-42").group)")

      var restore = Restore(from: archive, catalog: try await archive.catalog())
      (restore.id, restore.clusterName) = (configuration.id, "shop-42")
      let path = "\(configuration.directory)/incoming/shop-42"
      try await restore.run(dataDirectory: path)
      try await host.delete("shop-42")  // omit this on new hosts
      try await host.importGroup("shop-42", from: path, members: members)
      #expect(try await host.group("shop-42")?.read { $0.available } == 5)
    }
    withExtendedLifetime(temporary) {}
  }

  private func freePort() async throws -> Int {
    let bootstrap = ServerBootstrap(group: MultiThreadedEventLoopGroup.singleton)
    let channel = try await bootstrap.bind(host: "127.0.0.1", port: 0).get()
    let port = channel.localAddress!.port!
    try await channel.close()
    return port
  }
}
