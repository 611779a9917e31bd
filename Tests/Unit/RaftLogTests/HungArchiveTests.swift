import LogIO
import RaftLog
import Synchronization
import TestSupport
import Testing

@Suite(.timeLimit(.minutes(10))) struct HungArchiveTests {
  /// An empty store whose uploads block until `release` is called.
  private final class HungStore: ArchiveStore {
    let entered = Promise<Void, Never>()
    private let isReleased = Atomic(false)

    var location: String { "hung" }

    func release() { isReleased.store(true, ordering: .relaxed) }

    func put(_ name: String, size: Int, chunks: () throws -> Bytes?) throws {
      entered.complete(.success(()))
      while !isReleased.load(ordering: .relaxed) { BlockingThread.sleep(for: .milliseconds(10)) }
    }

    func get(_ name: String, range: Range<Int>) -> Bytes? { nil }
    func list(_ visit: (String, Int) throws -> Void) {}
    func delete(_ name: String) {}
  }

  private let directory = TemporaryDirectory()

  @Test func nodeCommitsTakesSnapshotsAndRestartsWhileTheStoreHangs() async throws {
    for sum in 1...2 {
      let store = HungStore()
      defer { store.release() }
      var configuration = NodeConfiguration.forTests(directory.path)
      configuration.archive = ArchiveOptions(store: store)
      let node = Sum.node(configuration)
      try await node.withRunning {
        _ = await store.entered.resultUnlessCancelled()
        let (output, snapshot) = (try await node.perform(1), try await node.takeSnapshot())
        #expect(output == sum && snapshot > 0)
      }
    }
  }
}
