import Raft
import RaftRuntime
import Testing

@Suite struct ReplicatedLogErrorTests {
  @Test func overloadedErrorStatesItsUnit() {
    let bytes = ReplicatedLogError(.overloaded(waiting: 100, limit: 150, unit: .bytes))
    #expect(bytes.code == .overloaded)
    #expect(bytes.message == "overloaded: 100 bytes pending (limit 150); retry later")
    let reads = ReplicatedLogError(.overloaded(waiting: 2, limit: 2, unit: .reads))
    #expect(reads.message == "overloaded: 2 reads pending (limit 2); retry later")
  }
}
