import LogStorage
import SimulatedStorage
import TestSupport
import Testing

#if canImport(FoundationEssentials)
  import FoundationEssentials
#else
  import Foundation
#endif

@Suite struct JSONCodecTests {
  /// Returns the description of the error that decoding throws, or `nil` if it succeeds.
  private func failure<Value: Codable & SendableMetatype>(_ type: Value.Type, _ json: String)
    -> String?
  {
    do {
      _ = try LogCodec.json(type).decode(Bytes(json))
      return nil
    } catch {
      #expect(error is DecodingError)
      return "\(error)"
    }
  }

  private func expectRoundTrip<Value: Codable & Equatable & SendableMetatype>(
    _ value: Value, sourceLocation: SourceLocation = #_sourceLocation
  ) throws {
    let codec = LogCodec.json(Value.self)
    #expect(try codec.decode(codec.encode(value)) == value, sourceLocation: sourceLocation)
    // Other writers may add whitespace, escape slashes and order the fields differently.
    let encoder = JSONEncoder()
    encoder.outputFormatting = .prettyPrinted
    #expect(try codec.decode(Bytes(encoder.encode(value))) == value, sourceLocation: sourceLocation)
  }

  @Test func fieldOfOneLayoutIsUnknownInAnother() {
    struct Long: Codable { var id, amount, fee: Int }
    struct Short: Codable { var id: Int }
    struct Either: Codable {
      let value: any Encodable
      init(from decoder: any Decoder) throws {
        do { value = try Long(from: decoder) } catch { value = try Short(from: decoder) }
      }
      func encode(to encoder: any Encoder) throws { try value.encode(to: encoder) }
    }
    let long = #"{"id": 1, "amount": 5, "fee": 0}"#
    #expect(failure([Either].self, #"[\#(long), {"id": 2}]"#) == nil)
    #expect(
      failure([Either].self, #"[\#(long), {"id": 2, "fee": 0}]"#)?.contains("`1.fee`") == true)
  }

  /// The value of such a field can depend on the clock, the host or the release.
  @Test func fieldThatTheTypeWritesButNeverReadsIsRefused() throws {
    let text = try LogCodec.json(Constant.self).encode(Constant(tags: [1])).text
    #expect(failure(Constant.self, text)?.contains("`format`") == true)
  }

  @Test func listingAFieldDoesNotReadIt() {
    struct Names: Codable {
      var value = 0
      init(from decoder: any Decoder) throws {
        let fields = try decoder.container(keyedBy: CodingKeys.self)
        value = try fields.allKeys.count {
          try fields.contains($0) && !fields.decodeNil(forKey: $0)
        }
      }
    }
    #expect(failure(Names.self, #"{"value":5}"#)?.contains("`value`") == true)
  }

  @Test func typeSeesTheCountAndPathThatJSONEncoderGivesIt() throws {
    struct Probe: Codable {
      func encode(to encoder: any Encoder) throws {
        var elements = encoder.unkeyedContainer()
        try elements.encodeNil()
        try elements.encode(Int128.max)
        let nested = elements.nestedUnkeyedContainer()
        #expect(elements.count == 3)
        #expect(nested.codingPath.map(\.stringValue) == ["a", "Index 0", "Index 2"])
      }
    }
    _ = try LogCodec.json([String: [Probe?]].self).encode(["a": [Probe()]])
  }

  @Test func keysThatADictionaryWouldMergeAreRefused() {
    #expect(failure([String: Int].self, "{\"\u{e9}\":1,\"e\u{301}\":2}") != nil)
  }

  @Test func valueThatCouldNotBeReadIsNotAppended() async throws {
    struct Event: Codable {
      var id = UUID()
      init() {}
      init(from decoder: any Decoder) {}
    }
    let base = try SegmentedLog.open(SharedDisk(), options: .tiny, seed: 1)
    let error = await logError {
      try await TypedLog(base, codec: .json(Event.self)).append(Event())
    }
    #expect(error?.code == .codec && base.bounds.lastIndex == 0)
    try await base.close()
  }

  @Test func presentValuesThatAreStoredAsNullAreRefused() throws {
    struct Null: Codable, Equatable {
      init() {}
      init(from decoder: any Decoder) {}
      func encode(to encoder: any Encoder) throws { try Int?.none.encode(to: encoder) }
    }
    struct Patch: Codable, Equatable {
      var value: Null?
      var name: String??
      var sizes: [Int: Data?]? = [1: Data([1]), 2: nil]
    }
    func message<Value: Codable & SendableMetatype>(_ value: Value) -> String {
      "\(Result { try LogCodec.json(Value.self).encode(value) })"
    }
    #expect(message([Patch(name: .some(nil))]).contains("`0.name`"))
    #expect(message(["a": Patch(value: Null())]).contains("`a.value`"))
    #expect(message([Null(), nil]).contains("`0`"))
    let nested: String?? = .some(nil)
    #expect(message(nested).contains("the value"))
    try expectRoundTrip([Patch(name: nil), Patch(name: "null"), nil])
    try expectRoundTrip([Null()])
    try expectRoundTrip([[Int128.max, nil], nil, [nil]])
  }

  @Test func encodingErrorOmitsTheValue() {
    struct Tree: Codable {
      var secret = "password"
      var children: [Tree] = []
    }
    let tree = (0..<300).reduce(Tree()) { child, _ in Tree(children: [child]) }
    let text = "\(Result { try LogCodec.json(Tree.self).encode(tree) })"
    #expect(text.hasPrefix("failure") && !text.contains("password"))
  }

  @Test func relativeURLIsRefused() throws {
    struct Links: Codable, Equatable { var visited: Set<URL> }
    let url = try #require(URL(string: "a", relativeTo: URL(string: "https://example.com/")))
    let result = Result { try LogCodec.json(Links.self).encode(Links(visited: [url])) }
    #expect("\(result)".contains("`visited.0` has a relative URL"))
    try expectRoundTrip(Links(visited: [url.absoluteURL]))
  }

  @Test func nullStaysNilForALenientType() throws {
    struct Lenient: Codable, Equatable {
      var name = "unknown"
      init(from decoder: any Decoder) {}
    }
    struct Row: Codable, Equatable { var verdict: Lenient? }
    #expect(try LogCodec.json(Row.self).decode(Bytes(Data(#"{"verdict":null}"#.utf8))) == Row())
  }

  // MARK: Unknown and missing fields

  @Test(arguments: [
    (#"{"id":1,"new":1}"#, "new"),
    (#"{"id":1,"new":null}"#, "new"),
    (#"{"id":1,"new":{"id":1}}"#, "new"),
    (#"{"id":1,"item":{"name":"a","new":[]}}"#, "item.new"),
    (#"{"id":1,"list":[{"name":"a"},null,{"name":"b","new":0}]}"#, "list.2.new"),
    (#"{"id":1,"set":[{"name":"a"},{"name":"b","new":0}]}"#, "set.1.new"),
    (#"{"id":1,"byName":{"k":{"name":"a","new":0}}}"#, "byName.k.new"),
    (#"{"id":1,"byItem":[{"name":"a","new":0},1]}"#, "byItem.0.new"),
    (#"{"id":1,"action":{"stop":{"new":0}}}"#, "action.stop.new"),
    (#"{"id":1,"action":{"add":{"_0":{"name":"a"},"new":0}}}"#, "action.add.new"),
    (#"{"id":1,"action":{"add":{"_0":{"name":"a","new":0}}}}"#, "action.add._0.new"),
    (#"{"id":1,"action":{"new":{}}}"#, "action.new"),
    (#"{"id":1,"action":{"new":{},"stop":{}}}"#, "action.new"),
    (#"{"id":1,"range":[1,2,3]}"#, "range.2"),
    (#"{"id":1,"shape":{"kind":"circle","radius":1,"side":2}}"#, "shape.side"),
    (#"{"id":1,"constant":{"format":2,"tags":[]}}"#, "constant.format"),
  ])
  func unknownFieldIsAnError(json: String, path: String) throws {
    let message = try #require(failure(Order.self, json))
    #expect(message.contains("does not know the field `\(path)`"))
  }

  @Test func unknownFieldIsNotMistakenForAFieldAtAnotherLevel() throws {
    struct Inner: Codable { var x: Int? }
    struct Outer: Codable {
      var a: Inner
      var n = 5
      init(from decoder: any Decoder) throws {
        a = try decoder.container(keyedBy: CodingKeys.self).decode(Inner.self, forKey: .a)
      }
    }
    #expect(failure(Outer.self, #"{"a":{"n":5}}"#)?.contains("`a.n`") == true)
  }

  @Test func consumerCanIgnoreUnknownFields() throws {
    let codec = LogCodec.json(Item.self, ignoringUnknownFields: true)
    #expect(try codec.decode(Bytes(#"{"name":"a","new":[{}]}"#)) == Item(name: "a"))
  }

  @Test func missingFieldNamesThePropertyAndTheRemedy() throws {
    let message = try #require(failure(Order.self, #"{"id":1,"list":[{"note":"a"}]}"#))
    #expect(message.contains("`list.0.name`") && message.contains("optional"))
  }

  @Test(arguments: [
    #"{"id":1,"item":null,"list":[null,{"name":"a","note":null}]}"#,
    #"{"id":1,"shape":{"kind":"square","length":2,"color":{"name":"red"}}}"#,
    #"{"id":1e2}"#,
  ])
  func fieldThatTheTypeReadsIsKnown(json: String) {
    #expect(failure(Order.self, json) == nil)
  }

  // MARK: Values

  @Test func valueThatJSONCannotStoreIsRejected() throws {
    let codec = LogCodec.json([String: Decimal].self)
    #expect(throws: EncodingError.self) { try codec.encode(["average": .nan]) }
    try expectRoundTrip(["NaN": Decimal(1)])
  }

  /// `JSONEncoder` alone overflows a stack of 8 MiB at about 7,000 levels.
  @Test(arguments: [257, 20_000]) func deepValueIsRefusedBeforeItIsEncoded(links: Int) throws {
    indirect enum Chain: Codable, Equatable {
      case end
      case link(Chain)
    }
    func chain(_ count: Int) -> Chain { (0..<count).reduce(.end) { rest, _ in .link(rest) } }
    let error = #expect(throws: EncodingError.self) {
      try LogCodec.json([String: Chain].self).encode(["history": chain(links)])
    }
    #expect("\(error!)".contains("`history.link._0") && "\(error!)".contains("512 levels"))
    try expectRoundTrip(chain(250))
  }

  @Test func scalarsRoundTrip() throws {
    try expectRoundTrip([Int64.min, .max, (1 << 53) + 1, 0])
    try expectRoundTrip(["a": UInt64.max])
    try expectRoundTrip(Pair(a: [Int128.min], b: UInt128.max))
    try expectRoundTrip(Pair(a: Int128.max, b: [UInt128.max]))
    try expectRoundTrip(Pair(a: Pair(a: Int8.min, b: UInt8.max), b: [Int16.min]))
    try expectRoundTrip(
      Pair(a: Pair(a: Int32.min, b: UInt32.max), b: Pair(a: UInt16.max, b: UInt.max)))
    try expectRoundTrip([0.1, 1e300, -1e-300, .leastNonzeroMagnitude, .greatestFiniteMagnitude, 3])
    try expectRoundTrip([Float(0.1), .greatestFiniteMagnitude, .leastNonzeroMagnitude])
    try expectRoundTrip([true, false, nil])
    try expectRoundTrip([
      "", "a/\"b\":\\", "\n\r\t", "\0\u{8}\u{c}\u{1f}\"", "é👩‍👩‍👧\u{2028}", "\u{feff}",
    ])
    try expectRoundTrip(Int?.none)
    #expect(try LogCodec.json(Double.self).decode(Bytes("-0")).sign == .minus)
    #expect(try LogCodec.json(String.self).decode(Bytes(#""\ud83d\ude00""#)) == "😀")
  }

  @Test func foundationTypesRoundTrip() throws {
    try expectRoundTrip([Date.now, .distantPast, .distantFuture])
    try expectRoundTrip(Pair(a: Data(), b: Optional(Data(0...255))))
    try expectRoundTrip(Data([255, 255, 255]))
    try expectRoundTrip(Pair(a: UUID(), b: ["k": URL(string: "https://example.com/a?b=c")!]))
    try expectRoundTrip(
      ["0.1", "-12345678901234567890.123456789", "1e-20"].map { Decimal(string: $0)! })
    try expectRoundTrip(Duration.milliseconds(-1500))
  }

  @Test func collectionsAndCustomTypesRoundTrip() throws {
    let items = (0..<50).map { Item(name: "\($0)", note: $0.isMultiple(of: 2) ? nil : "n") }
    try expectRoundTrip(Set(items))
    try expectRoundTrip(Dictionary(uniqueKeysWithValues: zip(items, 0...)))
    try expectRoundTrip(Dictionary(uniqueKeysWithValues: zip(-25..<25, items)))
    try expectRoundTrip(["a\"\n\u{1}": [:], "": ["é": Int?.none]])
    try expectRoundTrip(Set((0..<20).map { Set(0..<$0) }))
    try expectRoundTrip([Action.stop, .add(items[0]), .move(to: nil), .move(to: 1)])
    try expectRoundTrip([Shape.circle(1), .square(2)])
    try expectRoundTrip([NumberOrText.number(1), .text("1")])
    try expectRoundTrip([Wrapped(), Wrapped(count: 1, note: "a")])
  }

  @Test func subclassSharesOrNestsTheFieldsOfItsSuperclass() throws {
    let json = #"{"flat":1,"level":2,"super":{"flat":3}}"#
    let value = try LogCodec.json(Derived.self).decode(Bytes(json))
    #expect([value.flat, value.level, value.nested.flat] == [1, 2, 3])
    let unknown = #"{"flat":1,"level":2,"super":{"flat":3,"level":4}}"#
    #expect(failure(Derived.self, unknown)?.contains("`super.level`") == true)
  }

  @Test func valueThatDoesNotFitIsAnError() {
    for json in ["256", "-1", "1.5", "1-", "null", "true", #""1""#, "[1]", "", "1 1"] {
      #expect(failure(UInt8.self, json) != nil, "\(json)")
    }
    #expect(
      failure(Double.self, "1e999") != nil && failure(Int64.self, "9223372036854775808") != nil)
    #expect(failure(String.self, #""\x""#) != nil && failure(Data.self, #""?""#) != nil)
    #expect(failure(Item.self, #"{"name":"a","name":"b"}"#) != nil)
    #expect(throws: DecodingError.self) { try LogCodec.json(String.self).decode([34, 255, 34]) }
    #expect(failure([Int].self, String(repeating: "[", count: 100_000)) != nil)
  }

  /// Damaged input must not trap, neither in `JSONDecoder` nor in the search for unknown fields.
  @Test func damagedTextDecodesLikeFoundationOrFails() throws {
    let order = Order(
      id: -12, item: Item(name: "a\"\u{1}\n", note: "é"), list: [nil, Item(name: "")],
      byName: ["k": Item(name: "b")], action: .move(to: 3), range: 1...20, shape: .circle(1.5e-7))
    let codec = LogCodec.json(Order.self)
    let (original, alphabet) = (try codec.encode(order).array, Array(#"{}[]",:\ un01-.e"#.utf8))
    var random = SeededGenerator(seed: 1)
    var comparedCount = 0
    for _ in 0..<3000 {
      var text = original
      let offset = text.indices.randomElement(using: &random)!
      let byte = alphabet.randomElement(using: &random)!
      switch Int.random(in: 0..<4, using: &random) {
      case 0: text[offset] = byte
      case 1: text.insert(byte, at: offset)
      case 2: text.remove(at: offset)
      default: text.removeSubrange(offset...)
      }
      guard let decoded = try? codec.decode(Bytes(text)) else { continue }
      #expect(try decoded == JSONDecoder().decode(Order.self, from: Data(text)))
      comparedCount += 1
    }
    #expect(comparedCount > 100)
  }
}

private struct Pair<A: Codable & Equatable & Sendable, B: Codable & Equatable & Sendable>: Codable,
  Equatable
{
  var a: A
  var b: B
}

private struct Item: Codable, Hashable {
  var name: String
  var note: String?
}

private enum Action: Codable, Equatable {
  case stop
  case add(Item)
  case move(to: Int?)
}

private struct Order: Codable, Equatable {
  var id: Int
  var item: Item?
  var list: [Item?]?
  var set: Set<Item>?
  var byName: [String: Item]?
  var byItem: [Item: Int]?
  var action: Action?
  var range: ClosedRange<Int>?
  var shape: Shape?
  var constant: Constant?
}

/// Writes a field that it never reads.
private struct Constant: Codable, Hashable {
  private enum CodingKeys: CodingKey { case format, tags }
  let format = 1
  var tags: Set<Int>
}

/// Selects its fields by a tag. `side` was once called `length`, and `color` was removed.
private enum Shape: Codable, Equatable {
  private enum CodingKeys: CodingKey { case kind, radius, side, length, color }
  case circle(Double)
  case square(Double)

  init(from decoder: any Decoder) throws {
    let fields = try decoder.container(keyedBy: CodingKeys.self)
    _ = try fields.decodeIfPresent(Item.self, forKey: .color)
    if try fields.decode(String.self, forKey: .kind) == "circle" {
      self = .circle(try fields.decode(Double.self, forKey: .radius))
    } else {
      self = .square(
        try fields.decode(Double.self, forKey: fields.contains(.side) ? .side : .length))
    }
  }

  func encode(to encoder: any Encoder) throws {
    var fields = encoder.container(keyedBy: CodingKeys.self)
    switch self {
    case .circle(let radius):
      try fields.encode("circle", forKey: .kind)
      try fields.encode(radius, forKey: .radius)
    case .square(let side):
      try fields.encode("square", forKey: .kind)
      try fields.encode(side, forKey: .side)
    }
  }
}

/// Tries one representation after the other.
private enum NumberOrText: Codable, Equatable {
  case number(Int)
  case text(String)

  init(from decoder: any Decoder) throws {
    do {
      self = .number(try Int(from: decoder))
    } catch DecodingError.typeMismatch {
      self = .text(try String(from: decoder))
    }
  }

  func encode(to encoder: any Encoder) throws {
    switch self {
    case .number(let number): try number.encode(to: encoder)
    case .text(let text): try text.encode(to: encoder)
    }
  }
}

@propertyWrapper private struct Boxed<Value: Codable & Equatable>: Codable, Equatable {
  var wrappedValue: Value
}

/// Encodes as an empty object, and ignores its decoder.
@propertyWrapper private struct Transient: Codable, Equatable {
  var wrappedValue = 0

  init() {}
  init(from decoder: any Decoder) {}
  func encode(to encoder: any Encoder) {}
}

private struct Wrapped: Codable, Equatable {
  @Boxed var count = 0
  @Boxed var note: String? = nil
  @Transient var cache: Int
}

private class Base: Codable {
  var flat = 0
}

private final class Derived: Base {
  private enum CodingKeys: CodingKey { case level }
  let level: Int
  let nested: Base

  required init(from decoder: any Decoder) throws {
    let fields = try decoder.container(keyedBy: CodingKeys.self)
    level = try fields.decode(Int.self, forKey: .level)
    nested = try Base(from: fields.superDecoder())
    try super.init(from: decoder)
  }
}
