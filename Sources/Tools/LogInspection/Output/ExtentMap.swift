import RaftLogToolSupport

/// The classification of a byte range in a segment file. The raw value appears in JSON.
enum ExtentKind: String, CaseIterable, Sendable {
  /// Log entries and their metadata.
  case live
  /// Entries below the log's first index.
  case trimmed = "compacted"
  /// A tail that recovery or repair has discarded, or that the next recovery will discard. The
  /// bytes stay in the file for diagnosis.
  case cut
  /// Preallocated, unused space.
  case free
  /// Corrupt data or bad sectors.
  case corrupt
  /// The contents of a file that cannot be opened.
  case unreadable
  /// The space that a missing file would occupy.
  case missing

  /// Whether this kind represents damage. A cell of a usage bar shows damage even if most of the
  /// cell's bytes are of another kind.
  fileprivate var isDamage: Bool { self == .corrupt || self == .unreadable || self == .missing }

  /// Returns the character drawn for this kind. Each kind has a distinct character, so bars are
  /// readable without color.
  func glyph(hasUnicode: Bool) -> Character {
    switch self {
    case .live: hasUnicode ? "█" : "#"
    case .trimmed: hasUnicode ? "░" : "-"
    case .cut: hasUnicode ? "▒" : "~"
    case .free: hasUnicode ? "·" : "."
    case .corrupt: "X"
    case .unreadable: "!"
    case .missing: "?"
    }
  }

  var tone: TextStyle {
    switch self {
    case .live: .good
    case .trimmed, .free: .faint
    case .cut: .warning
    case .corrupt, .unreadable, .missing: .bad
    }
  }
}

/// A contiguous byte range of a single kind.
struct Extent: Hashable, Sendable {
  var kind: ExtentKind
  var bytes: Int
}

/// A sequence of consecutive extents that can be drawn as a usage bar. Adjacent extents of the same
/// kind are merged.
struct ExtentMap: Hashable, Sendable {
  private(set) var extents: [Extent] = []
  private(set) var bytes = 0

  mutating func append(_ kind: ExtentKind, _ bytes: Int) {
    guard bytes > 0 else { return }
    self.bytes += bytes
    if extents.last?.kind == kind {
      extents[extents.count - 1].bytes += bytes
    } else {
      extents.append(Extent(kind: kind, bytes: bytes))
    }
  }

  mutating func append(_ other: ExtentMap) {
    for extent in other.extents { append(extent.kind, extent.bytes) }
  }

  func bytes(of kind: ExtentKind) -> Int {
    extents.reduce(0) { $0 + ($1.kind == kind ? $1.bytes : 0) }
  }

  /// Divides the bytes evenly into `width` cells, one per character of a usage bar, and returns the
  /// kind to draw in each cell. Returns an empty array if the map is empty.
  ///
  /// A cell normally shows the kind with the most bytes in that cell. If the cell has any corrupt
  /// or missing bytes, it shows that damage instead, so that small damaged ranges remain visible.
  func cells(_ width: Int) -> [ExtentKind] {
    guard width > 0, bytes > 0 else { return [] }
    var cells: [ExtentKind] = []
    cells.reserveCapacity(width)
    // Lengths are multiplied by `width` so that cell boundaries are integers and need no rounding.
    var next = 0
    var extentRemaining = extents[0].bytes * width
    for _ in 0..<width {
      var cellRemaining = bytes
      var coverage: [ExtentKind: Int] = [:]
      while cellRemaining > 0, next < extents.count {
        let overlap = min(cellRemaining, extentRemaining)
        coverage[extents[next].kind, default: 0] += overlap
        cellRemaining -= overlap
        extentRemaining -= overlap
        if extentRemaining == 0 {
          next += 1
          if next < extents.count { extentRemaining = extents[next].bytes * width }
        }
      }
      cells.append(Self.dominant(coverage))
    }
    return cells
  }

  private static func dominant(_ coverage: [ExtentKind: Int]) -> ExtentKind {
    let kinds = ExtentKind.allCases.filter { coverage[$0] != nil }
    return kinds.first(where: \.isDamage) ?? kinds.max { coverage[$0]! < coverage[$1]! } ?? .free
  }
}

extension Terminal {
  /// Renders the cells as text, with one color escape sequence per run of equal cells.
  func bar(_ cells: [ExtentKind]) -> String {
    var text = ""
    var start = 0
    while start < cells.count {
      let kind = cells[start]
      let end = cells[start...].firstIndex { $0 != kind } ?? cells.count
      let glyph = kind.glyph(hasUnicode: hasUnicode)
      text += styled(String(repeating: glyph, count: end - start), kind.tone)
      start = end
    }
    return text
  }

  /// Returns a one-line legend for the given kinds.
  func legend(_ kinds: some Sequence<ExtentKind>) -> String {
    let shown = Set(kinds)
    return ExtentKind.allCases.filter(shown.contains)
      .map { bar([$0]) + " \($0)" }
      .joined(separator: "   ")
  }
}
