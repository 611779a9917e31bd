// Statistics over the values of successive rounds.
extension [Double] {
  /// The median, or `nil` if there are no values.
  var median: Double? {
    guard !isEmpty else { return nil }
    let (values, middle) = (sorted(), count / 2)
    return count % 2 == 1 ? values[middle] : (values[middle - 1] + values[middle]) / 2
  }

  /// Divides each value by the reference's value from the same round.
  func ratios(to reference: [Double]) -> [Double] { zip(self, reference).map { $0 / $1 } }
}
