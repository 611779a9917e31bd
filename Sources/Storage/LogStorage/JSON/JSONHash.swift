/// A hash of compact JSON that ignores the order of fields.
///
/// It is a sum with one term for each container and each scalar. A term hashes the enclosing field
/// names and opening brackets, a comma for each earlier element, and then the scalar. `LossCheck`
/// can therefore compute the same hash from a value, which is much faster than encoding it.
final class JSONHash {
  /// The hash of the text that leads to a value.
  struct Path: Equatable {
    fileprivate var state: UInt64 = 0

    mutating func append(_ byte: UInt8) {
      state = (state ^ UInt64(byte)) &* 0x9E37_79B9_7F4A_7C15
      state ^= state >> 32
    }

    static func + (path: Path, text: String) -> Path {
      var path = path
      let bytes = text.utf8.span
      for i in bytes.indices { path.append(bytes[i]) }
      return path
    }
  }

  private(set) var sum: UInt64 = 0

  init() {}

  init(text: [UInt8]) {
    var (container, path, enclosing) = (Path(), Path(), [(Path, isArray: Bool)]())
    var (isQuoted, isEscaped) = (false, false)
    for byte in text {
      switch Unicode.Scalar(byte) {
      case "[" where !isQuoted, "{" where !isQuoted:
        enclosing.append((container, byte == UInt8(ascii: "[")))
        path.append(byte)
        add(path)
        container = path
      case "]" where !isQuoted, "}" where !isQuoted, "," where !isQuoted:
        if path != container { add(path) }
        if byte != UInt8(ascii: ",") {
          container = enclosing.popLast()?.0 ?? Path()
        } else if enclosing.last?.isArray == true {
          container.append(byte)
        }
        path = container
      case let scalar:
        if scalar == "\"", !isEscaped { isQuoted.toggle() }
        isEscaped = scalar == "\\" && !isEscaped
        path.append(byte)
      }
    }
    if path != container { add(path) }
  }

  func add(_ term: Path) {
    // Mix twice more, so that differences in the last bytes of two terms cannot cancel.
    sum &+= (term + ",,").state
  }
}
