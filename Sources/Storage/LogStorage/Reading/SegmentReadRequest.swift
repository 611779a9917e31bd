// SegmentReadRequest: where batches lie on the disk, as a value that can be read elsewhere: beside the engine,
// while that goes on.
//
// What must always hold: what is read is what the log held when the place was looked up; a file that is
// gone by then is reported as compacted, never as damage.

import LogBuffers
package import LogFormat
package import LogIO
import LogRecovery

/// A batch as it lies on the disk, and the part of it that the log holds.
package struct StoredBatch: Sendable {
  package var batch: Batch
  package var indices: ClosedRange<LogIndex>

  package init(_ batch: Batch, _ indices: ClosedRange<LogIndex>) {
    self.batch = batch
    self.indices = indices
  }
}

/// The batches of one segment, from the one with an entry on.
package struct SegmentReadRequest: Sendable {
  private let record: SegmentRecord
  private let header: SegmentHeader
  /// Nil where the footer says it.
  private let batches: [BatchLocation]?
  private let first: LogIndex
  private var last: LogIndex

  /// Batches whose places are taken over at a time.
  private static let locationsMax = 1024

  init(
    _ record: SegmentRecord, group: UID, batches: [BatchLocation]?, from first: LogIndex,
    to last: LogIndex
  ) {
    self.record = record
    header = record.header(group: group)
    let start = batches?.partitioningIndex { $0.lastIndex >= first } ?? 0
    self.batches = batches.map { Array($0[start...].prefix(Self.locationsMax)) }
    self.first = first
    self.last = last
  }

  /// The same, up to an entry: what lies behind that is not meant.
  package func ending(at index: LogIndex) -> SegmentReadRequest {
    var place = self
    place.last = min(last, index)
    return place
  }

  /// Reads batches from the first entry on, one at least, and more while they fit into `bytesMax`.
  ///
  /// - Parameters:
  ///   - bytesMax: the size of a piece.
  ///   - directory: where the log is.
  ///   - index: of whoever reads one piece after the other.
  /// - Throws: `LogError`: `compacted` if the file is gone.
  package func read(
    bytesMax: Int, in directory: any StorageDirectory, _ index: BatchIndex = BatchIndex()
  ) throws(LogError) -> [StoredBatch] {
    do {
      return try read(bytesMax, directory.open(record.fileName, .read), directory.path, index)
    } catch let error as RecoveryError {
      // It may have been read wrong, and is looked for again.
      index.forget()
      throw LogError(error)
    } catch let error as StorageError {
      guard error.isNotFound else { throw LogError(error) }
      throw LogError(.compacted, "entry \(first) was compacted away while it was looked for")
    } catch {
      preconditionFailure("an error of another kind: \(error)")
    }
  }

  private func read(
    _ bytesMax: Int, _ file: any StorageFile, _ path: String, _ index: BatchIndex
  ) throws -> [StoredBatch] {
    let batches =
      try batches
      ?? index.batches(of: record) {
        try SegmentIndex.load(record, header: header, from: file).complete()
      }
    var reader = try BatchReader(
      file, header: header, path: "\(path)/\(record.fileName)",
      windowBytes: min(1 << 20, max(64 << 10, bytesMax)))
    var found: [StoredBatch] = []
    do {
      let start = batches.partitioningIndex { $0.lastIndex >= first }
      try read(batches[start...], bytesMax, &reader, &found)
    } catch {
      // Whoever comes back for what is damaged is told of it.
      if found.isEmpty { throw error }
    }
    guard found.first?.indices.lowerBound == first else {
      throw RecoveryError(.damaged, "\(path)/\(record.fileName) holds no entry \(first)")
    }
    return found
  }

  private func read(
    _ batches: ArraySlice<BatchLocation>, _ bytesMax: Int, _ reader: inout BatchReader,
    _ found: inout [StoredBatch]
  ) throws {
    var bytes = 0
    var next = first
    for location in batches where location.firstIndex <= last {
      // Batches that were found frame by frame lack those that are damaged: whoever asks for these is told.
      guard location.firstIndex <= next else { break }
      let batch = try reader.whole(at: location)
      bytes += batch.bytes.count
      if bytes > bytesMax, !found.isEmpty { break }
      let indices = max(first, location.firstIndex)...min(last, location.lastIndex)
      found.append(StoredBatch(batch, indices))
      next = indices.upperBound + 1
    }
  }
}

extension LogEngine {
  /// Where an entry lies, and those behind it in the same file; nil if it is not written, or compacted.
  package func place(of index: LogIndex) -> SegmentReadRequest? {
    guard index >= manifest.firstIndex, index <= writtenIndex else { return nil }
    let segments = manifest.segments
    let record = segments[segments.partitioningIndex { ($0.end?.index ?? .max) >= index }]
    return SegmentReadRequest(
      record, group: group, batches: batches(of: record.uid), from: index,
      to: record.end?.index ?? writtenIndex)
  }
}
