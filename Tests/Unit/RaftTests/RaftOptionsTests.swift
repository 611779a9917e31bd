import Raft
import Testing

@Suite struct RaftOptionsTests {
  @Test func defaultsAreValid() throws { try RaftOptions().validate() }

  @Test func errorIdentifiesTheInvalidOption() {
    let cases: [(String, RaftOptionsError.Code, (inout RaftOptions) -> Void)] = [
      ("electionTimeout", .outOfRange, { $0.electionTimeout = .zero }),
      ("heartbeatInterval", .outOfRange, { $0.heartbeatInterval = .nanoseconds(1) }),
      ("heartbeatInterval", .conflict, { $0.heartbeatInterval = $0.electionTimeout }),
      ("commitDelay", .outOfRange, { $0.commitDelay = .seconds(-1) }),
      ("electionTimeoutMax", .conflict, { $0.electionTimeoutMax = $0.electionTimeout / 2 }),
      ("clockDriftMax", .outOfRange, { $0.clockDriftMax = -1 }),
      ("tailBytesKept", .outOfRange, { $0.tailBytesKept = -1 }),
      ("chunksMax", .outOfRange, { $0.chunksMax = 0 }),
      ("chunksMax", .outOfRange, { $0.chunksMax = .max }),
      ("chunkBytes", .outOfRange, { $0.chunkBytes = 128 << 20 }),
      ("messageBytesMax", .outOfRange, { $0.messageBytesMax = 128 << 20 }),
      ("clockDriftMax", .outOfRange, { $0.clockDriftMax = .max }),
    ]
    for (option, code, change) in cases {
      var options = RaftOptions()
      change(&options)
      let error = #expect(throws: RaftOptionsError.self) { try options.validate() }
      #expect(error?.option == option)
      #expect(error?.code == code)
    }
  }
}
