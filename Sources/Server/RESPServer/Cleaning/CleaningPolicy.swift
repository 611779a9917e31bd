/// The pace of the cleaner. `SpaceBudget` decides when it runs.
package struct CleaningPolicy: Sendable {
  /// The space that cleaning must gain beyond what it writes, unless requests need the space.
  package var slackBytes = 128 << 20
  /// The size of the records in one relocation entry, unless a record or its batch is larger.
  package var stepBytes = 480 << 10
  /// The size of the records that are selected in one scan of the streams.
  package var planBytes = 16 << 20
  package var bytesPerSecond = 64 << 20
  /// The time between two checks while there is nothing to do.
  package var interval = Duration.milliseconds(100)

  package init() {}
}
