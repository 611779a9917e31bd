// Mailbox: what one thread has for another. What gathers until that one looks is taken together: it is called once.
//
// What must always hold: order is kept, and nothing stays behind without a call for it.

import Synchronization

final class Mailbox<Item: Sendable>: Sendable {
  private let items = Mutex<[Item]>([])

  /// - Returns: true if the other thread has to be called.
  func add(_ item: Item) -> Bool {
    items.withLock { items in
      items.append(item)
      return items.count == 1
    }
  }

  /// Everything; whoever adds something from now on calls again.
  func takeAll() -> [Item] {
    items.withLock { items in
      defer { items = [] }
      return items
    }
  }
}
