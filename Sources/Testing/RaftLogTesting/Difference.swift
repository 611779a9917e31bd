/// The first place at which two values differ, found by reflection.
///
/// The values may come from two versions of a program. The names of types are therefore ignored, and
/// a missing property equals `nil`.
package struct Difference {
  private static let lengthMax = 200

  /// The location within the values, such as `state.locks["a"].owner`.
  package let path: String
  /// The descriptions of the two values at that location.
  package let first, second: String

  /// Returns `nil` if the values are equal, or if reflection shows no difference.
  package init?(_ a: Any?, _ b: Any?, at path: String = "state") {
    let (a, b) = (Self.unwrapped(a), Self.unwrapped(b))
    if let a = a as? any Equatable, let b, a.isEqual(to: b) { return nil }
    let (left, right) = (Self.children(of: a), Self.children(of: b))
    if let a, !left.isEmpty, !right.isEmpty,
      Mirror(reflecting: a).displayStyle != .enum || left[0].0 == right[0].0
    {
      let (x, y) = (Dictionary(left) { $1 }, Dictionary(right) { $1 })
      for (label, _) in left + right {
        guard let nested = Difference(x[label], y[label], at: path + label) else { continue }
        self = nested
        return
      }
      return nil
    }
    let texts = [a, b].map { $0.map(Self.text) ?? "nothing" }
    guard texts[0] != texts[1] else { return nil }
    let short = texts.map { $0.count > Self.lengthMax ? $0.prefix(Self.lengthMax) + "..." : $0 }
    (self.path, first, second) = (path, short[0], short[1])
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
    // Objects can form cycles.
    case .class?: return []
    default: return children
    }
  }
}

extension Equatable {
  fileprivate func isEqual(to other: Any) -> Bool { self == other as? Self }
}
