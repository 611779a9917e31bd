/// The first place at which two values differ.
///
/// Values of one `Equatable` type differ exactly if `==` says so, and reflection only locates the
/// difference. Other values are compared part by part. They may come from two versions of a program,
/// so the names of types are ignored, and a missing property equals `nil`.
package struct Difference {
  private static let lengthMax = 200

  /// The location within the values, such as `state.locks["a"].owner`.
  package let path: String
  /// The descriptions of the two values at that location.
  package let first, second: String

  /// Returns `nil` if the values are equal.
  package init?(_ a: Any?, _ b: Any?, at path: String = "state") {
    self.init(a, b, at: path, within: [])
  }

  /// `objects` are those that contain `a`, and can form a cycle. It is `nil` inside a value that is
  /// known to differ, whose objects may be private storage that would not explain the difference.
  private init?(_ a: Any?, _ b: Any?, at path: String, within objects: [AnyObject]?) {
    let (a, b) = (Self.unwrapped(a), Self.unwrapped(b))
    var isUnequal = false
    if let a = a as? any Equatable, let b {
      if a.isEqual(to: b) { return nil }
      // A value that contains a NaN is not even equal to itself.
      isUnequal = type(of: a as Any) == type(of: b) && a.isEqual(to: a)
    }
    let style = a.flatMap { Mirror(reflecting: $0).displayStyle }
    let object = style == .class ? [a! as AnyObject] : []
    if let object = object.first, objects?.contains(where: { $0 === object }) ?? true { return nil }
    let outer = isUnequal ? nil : objects.map { $0 + object }
    let (left, right) = (Self.children(of: a), Self.children(of: b))
    if !left.isEmpty, !right.isEmpty, style != .enum || left[0].0 == right[0].0 {
      let (x, y) = (Dictionary(left) { $1 }, Dictionary(right) { $1 })
      for (label, _) in left + right {
        let nested = Difference(x[label], y[label], at: path + label, within: outer)
        guard let nested else { continue }
        self = nested
        return
      }
      guard isUnequal else { return nil }
    }
    let full = [a, b].map { $0.map(Self.text) ?? "nothing" }
    guard isUnequal || full[0] != full[1] else { return nil }
    let short = full.map { $0.count > Self.lengthMax ? $0.prefix(Self.lengthMax) + "..." : $0 }
    (self.path, first) = (path, short[0])
    second = short[0] == short[1] ? "another value" : short[1]
  }

  private static func unwrapped(_ value: Any?) -> Any? {
    guard let value else { return nil }
    let mirror = Mirror(reflecting: value)
    return mirror.displayStyle == .optional ? unwrapped(mirror.children.first?.value) : value
  }

  /// Describes a value without the name of its type.
  private static func text(_ value: Any) -> String {
    String(String(reflecting: value).trimmingPrefix(String(reflecting: type(of: value))))
  }

  /// Returns the parts of a value in a reproducible order, each with its path component.
  private static func children(of value: Any?) -> [(String, Any)] {
    guard let value else { return [] }
    let mirror = Mirror(reflecting: value)
    let children = mirror.children.enumerated().map { offset, child -> (String, Any) in
      switch mirror.displayStyle {
      case .set?: return ("[\(text(child.value))]", child.value)
      case .dictionary?:
        let pair = Mirror(reflecting: child.value).children.map(\.value)
        return ("[\(text(pair[0]))]", pair[1])
      default:
        return (child.label.map { "." + $0.trimmingPrefix(".") } ?? "[\(offset)]", child.value)
      }
    }
    switch mirror.displayStyle {
    case .set?, .dictionary?: return children.sorted { $0.0 < $1.0 }
    case .class?:
      let inherited = sequence(first: mirror, next: \.superclassMirror).dropFirst()
      return children + inherited.flatMap(\.children).map { (".\($0.label ?? "")", $0.value) }
    default: return children
    }
  }
}

extension Equatable {
  fileprivate func isEqual(to other: Any) -> Bool { self == other as? Self }
}
