import RaftLogToolSupport

/// One value of a result, with its column in the table and its fields in the JSON object.
struct Cell {
  let title: String
  let width: Int
  var isLeftAligned = false
  let text: String
  let write: (inout JSONWriter) -> Void

  /// The number of decimal places in JSON.
  static let jsonPlaces = 3

  /// Text that identifies or describes a row. JSON has `fields` in its place.
  static func label(
    _ title: String, _ text: String, width: Int, json fields: KeyValuePairs<String, String>
  ) -> Cell {
    Cell(title: title, width: width, isLeftAligned: true, text: text) { line in
      for (key, value) in fields { line.field(key, value) }
    }
  }

  static func count(_ title: String, _ value: Int) -> Cell {
    Cell(title: title, width: title.count, text: "\(value)") { $0.field(title, value) }
  }

  /// A number with `places` decimal places in the table. `nil` is blank there, and null in JSON.
  static func number(
    _ title: String, _ value: Double?, places: Int = 0, width: Int = 7, key: String
  ) -> Cell {
    let text = value.map { TextFormat.decimal($0, places) } ?? ""
    return Cell(title: title, width: max(width, title.count + 1), text: text) {
      $0.field(key, value, places: jsonPlaces)
    }
  }

  /// The values of all rounds. The table shows only the lowest and the highest.
  static func range(_ values: [Double], places: Int = 0, width: Int = 12, key: String) -> Cell {
    let ends = [values.min(), values.max()].compactMap(\.self)
    let text = ends.map { TextFormat.decimal($0, places) }.joined(separator: "-")
    return Cell(title: "min-max", width: width, text: text) {
      $0.field(key, values, places: jsonPlaces)
    }
  }

  /// The median and the range of a ratio that was measured in each round.
  static func ratio(_ values: [Double], title: String = "ratio") -> [Cell] {
    [
      .number(title, values.median, places: 2, key: "ratio"),
      .range(values, places: 2, key: "ratios"),
    ]
  }

  func padded(_ text: String) -> String {
    isLeftAligned ? text.padded(width) : text.leftPadded(width)
  }
}
