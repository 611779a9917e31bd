import LogBuffers
import LogFormat
import RaftLog
import Testing

@Suite struct SessionMachineTests {
  private struct Sum: StateMachine {
    var value = 0

    mutating func apply(_ entry: CommittedEntry) throws -> Int {
      value += Int(entry.payload.text) ?? 0
      return value
    }

    func capture() -> StateCapture {
      let value = value
      return { state in try state.write(Bytes("\(value)")) }
    }

    mutating func restore(_ state: inout StateReader) throws {
      value = Int(try state.readAll().text) ?? 0
    }
  }

  private var machine = SessionMachine(Sum())
  private var index: LogIndex = 0

  private mutating func apply(_ payload: Bytes) throws -> SessionMachine<Sum>.Output {
    index += 1
    return try machine.apply(CommittedEntry(index: index, term: 1, payload: payload))
  }

  /// Encodes and applies a session request. Returns its output, or `nil` if it was rejected.
  private mutating func request(_ session: UInt64, _ number: UInt64, _ command: String) throws
    -> Int?
  {
    var writer = ByteWriter(capacity: 32)
    writer.bytes(Bytes([0xff]).span)
    writer.bytes(Bytes("sessio").span)
    writer.u8(1)
    writer.u64(session)
    writer.u64(number)
    writer.bytes(Bytes(command).span)
    guard case .applied(let value) = try apply(writer.finish()) else { return nil }
    return value
  }

  private mutating func open() throws -> UInt64? {
    let entry = Bytes([0xff] + Array("sessio".utf8) + [0])
    guard case .opened(let id) = try apply(entry) else { return nil }
    return id
  }

  @Test mutating func duplicateRequestIsAppliedOnce() throws {
    #expect(try open() == 1 && open() == 2)
    #expect(try request(1, 1, "5") == 5 && request(1, 1, "5") == 5)
    #expect(try request(2, 1, "1") == 6 && request(1, 1, "5") == 5 && request(1, 2, "1") == 7)
    #expect(try request(1, 1, "5") == nil && request(9, 1, "5") == nil)
    #expect(machine.base.value == 7)
  }

  /// A log may contain entries that predate its use of sessions or were appended without one.
  @Test(arguments: [
    Bytes("5"), Bytes(), Bytes([0]), Bytes([0xff] + Array("sessio".utf8) + [1, 2]),
  ])
  mutating func nonSessionEntryIsPassedToBaseStateMachine(_ entry: Bytes) throws {
    guard case .applied(let value) = try apply(entry) else {
      Issue.record("the entry was not applied as a plain command")
      return
    }
    #expect(value == Int(entry.text) ?? 0)
    #expect(try open() == 1 && request(1, 1, "5") == value + 5)
  }

  /// A node that is restored from a snapshot must still detect duplicates.
  @Test mutating func snapshotPreservesSessions() throws {
    _ = try open()
    _ = try request(1, 1, "5")
    var state = StateReader(try StateWriter.bytes(of: machine.capture()))
    machine = SessionMachine(Sum())
    try machine.restore(&state)
    #expect(try request(1, 1, "5") == 5 && machine.base.value == 5)
    #expect(try request(1, 2, "5") == 10 && open() == 2)
  }
}
