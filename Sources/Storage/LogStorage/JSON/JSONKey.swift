/// A key for any field or element, with the names that Foundation's JSON coders use.
enum JSONKey: CodingKey {
  case field(String)
  case element(Int)

  init(stringValue: String) { self = .field(stringValue) }
  init(intValue: Int) { self = .element(intValue) }

  var intValue: Int? { if case .element(let index) = self { index } else { nil } }
  var stringValue: String {
    switch self {
    case .field(let name): name
    case .element(let index): "Index \(index)"
    }
  }
}

extension [any CodingKey] {
  /// The path in the form `items.0.price`. `JSONDecoder` calls the first element `Index 0`.
  var dotted: String {
    map { key in
      guard let index = key.intValue, key.stringValue == "Index \(index)" else {
        return key.stringValue
      }
      return "\(index)"
    }.joined(separator: ".")
  }
}
