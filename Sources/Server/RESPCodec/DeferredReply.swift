/// The contents of a part of a reply that the codec cannot encode by itself.
package protocol DeferredElements: Sendable {
  /// The approximate memory in use until the elements are produced, in bytes.
  var estimatedSize: Int { get }
}

/// A part of a reply that is produced while the reply is sent. It is equal only to itself.
package final class DeferredReply: Hashable, Sendable {
  package let elements: any DeferredElements

  package init(_ elements: some DeferredElements) { self.elements = elements }

  package static func == (a: DeferredReply, b: DeferredReply) -> Bool { a === b }
  package func hash(into hasher: inout Hasher) { hasher.combine(ObjectIdentifier(self)) }
}

extension Reply {
  /// Calls `body` with each deferred part, in the order of the encoding.
  package func forEachDeferred(_ body: (any DeferredElements) -> Void) {
    switch self {
    case .deferred(let part): body(part.elements)
    case .array(let items): for item in items { item.forEachDeferred(body) }
    case .map(let pairs), .pairs(let pairs): for pair in pairs { pair.value.forEachDeferred(body) }
    default: break
    }
  }

  /// Returns the reply with each deferred part transformed.
  package func replacingDeferred(_ transform: (any DeferredElements) -> any DeferredElements)
    -> Reply
  {
    func replace(_ pair: Pair) -> Pair { Pair(pair.key, pair.value.replacingDeferred(transform)) }
    return switch self {
    case .deferred(let part): .deferred(DeferredReply(transform(part.elements)))
    case .array(let items): .array(items.map { $0.replacingDeferred(transform) })
    case .map(let pairs): .map(pairs.map(replace))
    case .pairs(let pairs): .pairs(pairs.map(replace))
    default: self
    }
  }
}
