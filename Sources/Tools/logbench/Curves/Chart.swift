// Chart: curves as a picture (SVG): both axes are logarithmic, as what is compared are shares.

import RaftLogToolSupport

#if canImport(Darwin)
  import Darwin
#elseif canImport(Musl)
  import Musl
#else
  import Glibc
#endif

struct Chart {
  struct Series {
    let name: String
    let colour: String
    var isDashed = false
    let points: [(x: Double, y: Double)]
  }

  struct Panel {
    let title: String
    let series: [Series]
  }

  let panels: [Panel]

  private static let (width, height) = (420.0, 300.0)
  private static let (left, right, top, bottom) = (64.0, 16.0, 36.0, 44.0)

  /// Two panels a row.
  var svg: String {
    let (columns, rows) = (min(panels.count, 2), (panels.count + 1) / 2)
    let (width, height) = (Double(columns) * Self.width, Double(rows) * Self.height)
    var text = """
      <svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 \(Int(width)) \(Int(height))" font-family="sans-serif" \
      font-size="11">
      <rect width="100%" height="100%" fill="#fff"/>

      """
    for (i, panel) in panels.enumerated() {
      let (x, y) = (Double(i % 2) * Self.width, Double(i / 2) * Self.height)
      text += "<g transform=\"translate(\(Int(x)) \(Int(y)))\">\n\(Self.draw(panel))</g>\n"
    }
    return text + "</svg>\n"
  }

  private static func draw(_ panel: Panel) -> String {
    let points = panel.series.flatMap(\.points)
    let across = Axis(points.map(\.x), from: left, to: width - right)
    let up = Axis(points.map(\.y), from: height - bottom, to: top)
    var text = "<text x=\"\(Int(left))\" y=\"18\" font-weight=\"bold\">\(panel.title)</text>\n"
    for tick in up.decades {
      let y = number(up.place(of: tick))
      text += "<path d=\"M\(Int(left)) \(y)H\(Int(width - right))\" stroke=\"#ddd\"/>"
      text +=
        "<text x=\"\(Int(left) - 6)\" y=\"\(y)\" dy=\"4\" text-anchor=\"end\">\(label(tick))</text>\n"
    }
    for x in Set(points.map(\.x)).sorted() {
      text += "<text x=\"\(number(across.place(of: x)))\" y=\"\(Int(height - bottom) + 16)\" "
      text += "text-anchor=\"middle\">\(label(x))</text>\n"
    }
    for (i, series) in panel.series.enumerated() {
      let path = series.points.map {
        "\(number(across.place(of: $0.x))) \(number(up.place(of: $0.y)))"
      }.joined(separator: "L")
      let dashes = series.isDashed ? " stroke-dasharray=\"4 3\"" : ""
      text +=
        "<path d=\"M\(path)\" fill=\"none\" stroke=\"\(series.colour)\" stroke-width=\"2\"\(dashes)/>"
      let (x, y) = (Int(left) + i * 90, Int(height) - 8)
      text +=
        "<path d=\"M\(x) \(y - 4)h16\" stroke=\"\(series.colour)\" stroke-width=\"2\"\(dashes)/>"
      text += "<text x=\"\(x + 20)\" y=\"\(y)\">\(series.name)</text>\n"
    }
    return text
  }

  private static func number(_ value: Double) -> String { TextFormat.decimal(value, 1) }

  /// 1500 is 1.5k, and 4096 is 4Ki.
  private static func label(_ value: Double) -> String {
    let isBinary = value >= 1024 && value.truncatingRemainder(dividingBy: 1024) == 0
    let (step, units) = isBinary ? (1024.0, ["", "Ki", "Mi", "Gi"]) : (1000, ["", "k", "M", "G"])
    var (share, unit) = (value, 0)
    while share >= step, unit < units.count - 1 { (share, unit) = (share / step, unit + 1) }
    return TextFormat.decimal(share, share == share.rounded() ? 0 : 1) + units[unit]
  }
}

/// A logarithmic one.
private struct Axis {
  private let (low, high): (Double, Double)
  private let (start, end): (Double, Double)

  init(_ values: [Double], from start: Double, to end: Double) {
    low = max(values.min() ?? 1, 1e-9)
    high = max(values.max() ?? 10, low * 1.01)
    (self.start, self.end) = (start, end)
  }

  func place(of value: Double) -> Double {
    start + (end - start) * log(max(value, low) / low) / log(high / low)
  }

  /// 1, 10, 100 and so on, as far as they are on it; a short one has twos and fives, too.
  var decades: [Double] {
    var ticks: [Double] = []
    var decade = 1.0
    while decade <= high {
      for step in high / low < 30 ? [1, 2, 5] : [1.0] where low...high ~= decade * step {
        ticks.append(decade * step)
      }
      decade *= 10
    }
    return ticks
  }
}
