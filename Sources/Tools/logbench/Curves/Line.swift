// Line: two numbers that explain many: so much, and so much for each x. What it is off by counts as a share of each point, as
// points may be a thousand times as large as others.

struct Line {
  let base: Double
  let slope: Double

  /// The line that is off by the least share of each point: least squares of (base + slope * x) / y - 1. Points without a y
  /// were not measured.
  init(through points: [(x: Double, y: Double)]) {
    var (aa, ab, bb, a, b) = (0.0, 0.0, 0.0, 0.0, 0.0)
    let points = points.filter { $0.y > 0 }
    for point in points {
      let (u, v) = (1 / point.y, point.x / point.y)
      (aa, ab, bb) = (aa + u * u, ab + u * v, bb + v * v)
      (a, b) = (a + u, b + v)
    }
    let determinant = aa * bb - ab * ab
    // Where all have the same x there is no slope, whatever rounding leaves of the determinant.
    guard points.count > 1, determinant > 1e-12 * aa * bb else {
      (base, slope) = (a / max(aa, .leastNormalMagnitude), 0)
      return
    }
    (base, slope) = ((a * bb - b * ab) / determinant, (b * aa - a * ab) / determinant)
  }

  func value(at x: Double) -> Double { base + slope * x }
}
