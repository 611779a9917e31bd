package import LogFormat

/// A sliding window that limits the unacknowledged AppendEntries messages sent to one follower.
///
/// Messages must be added in index order. `bytes` is derived from cumulative sizes rather than a
/// separate counter, so it cannot drift from the messages in flight (etcd-io/raft#54).
package struct Inflights {
  private struct Message {
    var last: LogIndex
    /// The total bytes sent since the window was last empty, including this message.
    var cumulativeBytes: Int
  }

  private var messages: [Message] = []
  /// The number of leading elements of `messages` that are acknowledged. They are removed in bulk.
  private var freedCount = 0
  private var freedBytes = 0

  package init() {}

  package var count: Int { messages.count - freedCount }
  package var isEmpty: Bool { count == 0 }
  package var bytes: Int { (messages.last?.cumulativeBytes ?? freedBytes) - freedBytes }

  /// Returns the number of bytes that may still be sent, or `nil` if the window is full.
  package func availableBytes(_ options: RaftOptions) -> Int? {
    guard count < options.inflightMessagesMax else { return nil }
    let available = options.inflightBytesMax - bytes
    return available > 0 ? available : nil
  }

  /// Returns whether the limits were violated, meaning that the last message was added to a window
  /// that was already full. It is not a violation if the window had some space left and the last
  /// message was larger than that space.
  package func exceeds(_ options: RaftOptions) -> Bool {
    guard count > 1 else { return false }
    return count > options.inflightMessagesMax
      || messages[messages.count - 2].cumulativeBytes - freedBytes >= options.inflightBytesMax
  }

  package mutating func add(last: LogIndex, bytes: Int) {
    require(
      messages.last.map { $0.last < last } ?? true,
      "in-flight messages must be added in index order")
    messages.append(
      Message(last: last, cumulativeBytes: (messages.last?.cumulativeBytes ?? freedBytes) + bytes))
  }

  /// Frees the messages whose entries are all at or before `index`.
  package mutating func free(through index: LogIndex) {
    while freedCount < messages.count, messages[freedCount].last <= index {
      freedBytes = messages[freedCount].cumulativeBytes
      freedCount += 1
    }
    if freedCount == messages.count {
      removeAll()
    } else if freedCount > 64, freedCount * 2 > messages.count {
      messages.removeFirst(freedCount)
      freedCount = 0
    }
  }

  package mutating func removeAll() {
    messages.removeAll(keepingCapacity: true)
    freedCount = 0
    freedBytes = 0
  }
}
