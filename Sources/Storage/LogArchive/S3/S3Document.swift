#if S3
  import NIOCore

  /// The elements of an XML response in document order. S3's responses need no tree.
  struct S3Document {
    private static let entities = [
      ("&lt;", "<"), ("&gt;", ">"), ("&quot;", "\""), ("&#34;", "\""), ("&apos;", "'"),
      ("&#39;", "'"), ("&amp;", "&"),
    ]

    /// Each start or end tag with the text that follows it.
    private let tags: [(name: String, text: ArraySlice<UInt8>)]

    /// Accepts any bytes.
    init(_ body: ByteBuffer?) {
      tags = Array(buffer: body ?? ByteBuffer()).split(separator: UInt8(ascii: "<")).compactMap {
        guard let end = $0.firstIndex(of: UInt8(ascii: ">")), $0.first != UInt8(ascii: "?") else {
          return nil
        }
        let name = $0[..<end].prefix { $0 > UInt8(ascii: " ") }
        return (String(decoding: name, as: UTF8.self), $0[(end + 1)...])
      }
    }

    /// The name of the outermost element, or `nil` if the document is incomplete.
    var root: String? { tags.first.flatMap { tags.last?.name == "/\($0.name)" ? $0.name : nil } }

    /// Returns the text of every element with this name.
    func values(_ name: String) -> [String] {
      tags.filter { $0.name == name }.map {
        let text = String(decoding: $0.text, as: UTF8.self)
        guard $0.text.contains(UInt8(ascii: "&")) else { return text }
        return Self.entities.reduce(text) { $0.replacing($1.0, with: $1.1) }
      }
    }

    /// The text of the first element with this name.
    subscript(name: String) -> String? { values(name).first }
  }
#endif
