// RequestInbox: what a client has sent, and nobody has taken yet.
//
// What must always hold: requests come out in their order; behind what is no request nothing comes.

import NIOCore
import RESPCodec
import RESPKeyspace

struct RequestInbox {
  enum Item {
    case request([[UInt8]])
    case fault(ProtocolError)
  }

  private var parser = RequestParser()
  private var input = ByteBuffer()
  private var returned: Item?

  /// Bytes that have arrived and were not looked at.
  var waitingBytes: Int { input.readableBytes }

  /// Everything that is kept here.
  var heldBytes: Int {
    guard case .request(let arguments)? = returned else {
      return input.readableBytes + parser.heldBytes
    }
    return input.readableBytes + parser.heldBytes + arguments.bytes
  }

  mutating func limit(requestBytes: Int, arguments: Int) {
    parser.limits.argumentBytesMax = requestBytes
    parser.limits.requestBytesMax = requestBytes
    parser.limits.argumentsMax = arguments
  }

  mutating func add(_ bytes: ByteBuffer) {
    guard input.readableBytes > 0 else {
      input = bytes
      return
    }
    // What was read stays in front of it otherwise, for as long as requests arrive in pieces.
    if input.readerIndex > input.readableBytes { input.discardReadBytes() }
    var bytes = bytes
    input.writeBuffer(&bytes)
  }

  /// The next request, or what is wrong with it.
  mutating func next() -> Item? {
    if let item = returned.take() { return item }
    guard input.readableBytes > 0 else { return nil }
    var taken = 0
    defer {
      self.input.moveReaderIndex(forwardBy: taken)
      // What the system reads into next is not kept for nothing.
      if self.input.readableBytes == 0 { self.input = ByteBuffer() }
    }
    let input = input
    do throws(ProtocolError) {
      return try parser.next(in: input.readableBytesSpan, taken: &taken).map(Item.request)
    } catch {
      return .fault(error)
    }
  }

  /// It is not its turn yet.
  mutating func putBack(_ item: Item) { returned = item }

  mutating func clear() { self = RequestInbox() }
}
