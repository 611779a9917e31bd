import NIOCore
import RESPCodec
import RESPKeyspace

/// Buffers a client's input and parses it into requests on demand, in arrival order.
///
/// The caller must stop reading from the inbox after a protocol error.
struct RequestInbox {
  enum Item {
    case request([[UInt8]])
    case protocolError(ProtocolError)
  }

  private var parser = RequestParser()
  private var input = ByteBuffer()
  private var pendingItem: Item?

  /// The number of received bytes that the parser has not consumed.
  var unparsedBytes: Int { input.readableBytes }

  /// The approximate memory used by the inbox, in bytes.
  var memoryBytes: Int {
    guard case .request(let arguments)? = pendingItem else {
      return input.writerIndex + parser.memoryBytes
    }
    return input.writerIndex + parser.memoryBytes + arguments.memoryBytes
  }

  mutating func setLimits(requestBytes: Int, arguments: Int) {
    parser.limits.argumentBytesMax = requestBytes
    parser.limits.requestBytesMax = requestBytes
    parser.limits.argumentsMax = arguments
  }

  mutating func add(_ bytes: ByteBuffer) {
    guard input.readableBytes > 0 else {
      input = bytes
      return
    }
    // Compact the buffer. Otherwise it would keep growing as long as each read ends mid-request.
    if input.readerIndex > input.readableBytes { input.discardReadBytes() }
    var bytes = bytes
    input.writeBuffer(&bytes)
  }

  /// Returns the next request or protocol error, or `nil` if more input or `steps` are needed.
  mutating func next(steps: inout Int) -> Item? {
    if let item = pendingItem.take() { return item }
    guard input.readableBytes > 0 else { return nil }
    var consumed = 0
    defer {
      self.input.moveReaderIndex(forwardBy: consumed)
      // Release the empty buffer so that the channel can reuse its storage for the next read.
      if self.input.readableBytes == 0 {
        self.input = ByteBuffer()
      } else if self.input.storageCapacity > 4 * self.input.readableBytes + 4096 {
        // The start of the next request must not keep the memory of a large one.
        self.input = ByteBuffer(bytes: self.input.readableBytesView)
      }
    }
    let input = input
    do throws(ProtocolError) {
      return try parser.next(in: input.readableBytesSpan, consumed: &consumed, steps: &steps).map(
        Item.request)
    } catch {
      return .protocolError(error)
    }
  }

  /// Puts back an item that cannot be processed yet. The following call to `next` returns it.
  mutating func putBack(_ item: Item) { pendingItem = item }

  mutating func clear() { self = RequestInbox() }
}
