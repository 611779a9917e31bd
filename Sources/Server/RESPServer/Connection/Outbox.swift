// Outbox: what a client is to be told, and the system was not given yet.
//
// What must always hold: answers leave in their order; what is long leaves in pieces, and nothing comes between them.

import DequeModule
import NIOCore

struct Outbox {
  /// Behind the piece, once that is full.
  private var answers = Deque<OutboundReply>()
  /// Bytes of these, roughly.
  private var waitingBytes = 0
  /// Encoded already, and too little so far to go by itself.
  private var piece = ByteBuffer()

  /// Answers go to the system in pieces of this size.
  private static let pieceBytes = 64 << 10
  /// Memory that is kept for the next piece: many clients say little at a time.
  private static let keptBytes = 1 << 10

  /// False while an answer waits for its turn.
  var isEmpty: Bool { answers.isEmpty }
  var heldBytes: Int { waitingBytes + piece.readableBytes }

  mutating func add(_ answer: consuming OutboundReply, _ encoder: ReplyEncoder) {
    if isEmpty, piece.readableBytes < Self.pieceBytes { return encode(answer, encoder) }
    waitingBytes += answer.size
    answers.append(answer)
  }

  /// The next piece; nil if there is too little for one.
  ///
  /// - Parameter all: also what is too little for a piece of its own.
  mutating func next(all: Bool, _ encoder: ReplyEncoder) -> ByteBuffer? {
    while piece.readableBytes < Self.pieceBytes, let answer = answers.popFirst() {
      waitingBytes -= answer.size
      encode(answer, encoder)
    }
    guard piece.readableBytes >= Self.pieceBytes || (all && piece.readableBytes > 0) else {
      return nil
    }
    defer { piece = ByteBuffer() }
    return piece
  }

  private mutating func encode(_ answer: OutboundReply, _ encoder: ReplyEncoder) {
    switch answer {
    case .short(let reply, let version): encoder.encode(reply, version, to: &piece)
    case .long(var bytes):
      var front = bytes.readSlice(length: min(bytes.readableBytes, Self.pieceBytes))!
      piece.writeBuffer(&front)
      guard bytes.readableBytes > 0 else { return }
      answers.prepend(.long(bytes))
      waitingBytes += bytes.readableBytes
    }
  }

  /// Takes back the memory of a piece that was sent: mostly the system has it by now.
  mutating func reuse(_ sent: consuming ByteBuffer) {
    guard piece.capacity == 0, sent.capacity <= Self.keptBytes else { return }
    sent.clear()
    piece = sent
  }

  mutating func clear() { self = Outbox() }
}
