import LogBuffers
import RaftLog

/// A state machine that counts its entries and throws on the payload `fail`.
struct Counter: StateMachine {
  private(set) var value = 0
  /// The applied payloads, in order.
  private(set) var texts: [String] = []

  mutating func apply(_ entry: CommittedEntry) throws -> Int {
    if entry.payload.text == "fail" { throw CounterError() }
    value += 1
    texts.append(entry.payload.text)
    return value
  }

  func capture() -> StateCapture {
    let texts = texts
    return { state in for text in texts { try state.write(Bytes(text + "\n")) } }
  }

  mutating func restore(_ state: inout StateReader) throws {
    texts = try state.readAll().text.split(separator: "\n").map(String.init)
    value = texts.count
  }
}

struct CounterError: Error {}
