import LogFormat
import LogIO

// Builds the segments and manifest of the repaired log. A new file gets its final name only when it
// is complete and durable, and the manifest records a segment's end only if the segment is durable
// up to that end.
extension RepairPlanner {
  /// Updates `state` to contain exactly the entries in `kept`, planning new segments as needed.
  mutating func build(
    _ chain: SegmentChain, _ kept: SegmentChain.Selection,
    using generator: inout some RandomNumberGenerator
  ) throws(LogError) {
    let wasClosed = !rebuildsManifest && state.isClosed
    var records: [SegmentRecord] = []
    for (i, link) in chain.links.enumerated() {
      let isLast = i == chain.links.count - 1
      let next = isLast ? nil : chain.links[i + 1]
      let first = max(link.firstIndex, kept.first)
      let last = min(next.map { $0.firstIndex - 1 } ?? .max, kept.last)
      let prefixEnd = link.validPrefixEnd(isLast: isLast, chain.shutdown)
      // The last segment can stay active even if all its entries were compacted.
      let staysActive = isLast && kept.last == prefixEnd && link.canStayActive(chain.shutdown)
      // A lost frame may have replaced the last trimmed entry, whose term the manifest records.
      let storedTerm = link.scan?.term(at: first - 1) ?? 0
      let recordedTerm = manifests.first { $0.firstIndex == first }?.previousTerm ?? storedTerm
      if staysActive {
        records.append(activeRecord(link))
      } else if first > last {
        removeFromLog(link)
      } else if last <= prefixEnd, link.isDurable(through: last, next: next),
        storedTerm == recordedTerm || first == link.firstIndex
      {
        records.append(endedRecord(link, through: last, next: next))
      } else {
        removeFromLog(link)
        let term = records.last?.end?.term ?? recordedTerm
        let reason =
          last > prefixEnd || storedTerm != recordedTerm
          ? "the original contains a damaged frame" : "the original may not be fully synced"
        records.append(
          try rebuild(link, first...last, previousTerm: term, reason: reason, using: &generator))
      }
    }
    for link in chain.excluded { removeFromLog(link) }
    let previousTerm = term(before: kept.first, chain, records)
    state.segments = records
    // A lost frame may have started an epoch.
    state.epochs = EpochHistory()
    state.firstIndex = kept.first
    state.previousTerm = previousTerm
    state.isClosed = wasClosed && records.last == chain.links.last?.record
    if records.last.map({ $0.end != nil }) ?? true {
      appendSegment(
        firstIndex: kept.last + 1, previousTerm: records.last?.end?.term ?? previousTerm,
        using: &generator)
    }
  }

  /// Returns the term of the entry before `first`. If that entry is lost and its term is not
  /// recorded, the result is an estimate based on the remaining segments.
  private func term(
    before first: LogIndex, _ chain: SegmentChain, _ records: [SegmentRecord]
  ) -> Term {
    if first == 1 { return 0 }
    if let known = manifests.first(where: { $0.firstIndex == first }) { return known.previousTerm }
    guard let record = records.first else {
      // No entries remain. Use the highest known term, because terms must not decrease.
      let lastTerms = chain.links.map {
        $0.scan?.end.term ?? $0.record?.end?.term ?? $0.header.previousTerm
      }
      return max(lastTerms.max() ?? 0, state.previousTerm)
    }
    if record.firstIndex == first { return record.previousTerm }
    let link = chain.links.first { $0.header.uid == record.uid }
    return link?.scan?.term(at: first - 1) ?? record.previousTerm
  }

  /// Returns the manifest record for a segment that stays active.
  private func activeRecord(_ link: ChainLink) -> SegmentRecord {
    if link.hasTrustedRecord, let record = link.record { return record }
    var record = SegmentRecord(
      header: link.header, localSequence: link.sequence, capacity: link.scan?.fileBytes ?? 0)
    let durableOrdinal = max(link.record?.durableThrough ?? 0, link.scan?.durableOrdinal ?? 0)
    record.durableThrough = min(durableOrdinal, link.scan?.end.ordinal ?? 0)
    return record
  }

  /// Returns the manifest record for a segment that ends at entry `last`, and plans any backup and
  /// sync that it needs.
  private mutating func endedRecord(
    _ link: ChainLink, through last: LogIndex, next: ChainLink?
  ) -> SegmentRecord {
    guard let scan = link.scan else {
      preconditionFailure("cannot keep a segment whose file is missing")
    }
    let previousTerm = link.header.previousTerm
    if link.hasTrustedRecord, var record = link.record, let end = record.end {
      // Reuse the record if the segment keeps all its entries and has no breaks. A segment with a
      // break must end before the damaged frame, even if that frame contained no entries.
      if end.index == last, scan.breaks.isEmpty { return record }
      if record.seal != nil, scan.breaks.isEmpty {
        // Keep the sealed file unchanged. Readers stop at the last index that the manifest records.
        record.end = end.clamped(before: last + 1, previousTerm: previousTerm)
        return record
      }
      if end.index == last {
        reasons.append(
          "\(link.fileName) will end at byte \(scan.end.offset), before a damaged frame that "
            + "contained no entries")
      }
    }
    var record =
      link.record
      ?? SegmentRecord(header: link.header, localSequence: link.sequence, capacity: scan.fileBytes)
    if !link.hasTrustedRecord || record.seal != nil { record.capacity = scan.fileBytes }
    record.seal = nil
    record.hasDiscardedTail = false
    let fullEnd = scan.end(at: scan.end.ordinal)
    let isFollowedByCopy = next.map { !$0.isOriginal } ?? false
    let hasBreaks = link.hasDiscardedTail || scan.breaks.contains { $0.shape != .zeros }
    let endsInDamage = next == nil && hasBreaks
    if link.isSealed, let footer = link.footer {
      record.end = fullEnd.clamped(before: last + 1, previousTerm: previousTerm)
      record.seal = SegmentSeal(size: scan.fileBytes, digest: footer.digest)
    } else if last == scan.end.index, scan.framesAfterBreak.isEmpty, !isFollowedByCopy,
      !endsInDamage
    {
      // The segment is complete. The next recovery writes its footer.
      record.end = fullEnd
    } else {
      record.end = scan.end(before: last + 1)
      record.hasDiscardedTail = true
    }
    record.durableThrough = record.end?.ordinal ?? 0
    let needsBackup = last < scan.end.index || hasBreaks
    if needsBackup { filesToBackUp.append(link.fileName) }
    // The caller has checked with `isDurable` that the frames are durable. This sync makes the file
    // size durable too.
    segmentSteps += [.sync(link.fileName), .close(link.fileName)]
    return record
  }

  /// Plans a new sealed segment with a copy of the entries in `range`, and returns its manifest
  /// record. A copy is necessary if the entries follow damage in the original file or may exist
  /// only in the page cache.
  private mutating func rebuild(
    _ link: ChainLink, _ range: ClosedRange<LogIndex>, previousTerm: Term, reason: String,
    using generator: inout some RandomNumberGenerator
  ) throws(LogError) -> SegmentRecord {
    lastSequence += 1
    let header = SegmentHeader(
      purpose: .rebuilt, group: state.group, uid: freshUID(using: &generator),
      salt: generator.next(),
      sequence: lastSequence, firstIndex: range.lowerBound, previousTerm: previousTerm)
    var copy = SegmentCopy(header: header)
    do {
      let file = try directory.open(link.fileName, .read)
      for var batch in link.batches
      where batch.lastIndex >= range.lowerBound && batch.firstIndex <= range.upperBound {
        batch.firstIndex = max(batch.firstIndex, range.lowerBound)
        batch.lastIndex = min(batch.lastIndex, range.upperBound)
        try copy.append(batch, from: file, header: link.header)
      }
    } catch {
      throw LogError(.corrupt, "\(link.fileName) cannot be rebuilt: \(error)")
    }
    let segment = copy.sealed()
    segmentSteps += segment.writeSteps + segment.renameSteps
    reasons.append(
      "\(segment.record.fileName) will be created from \(RangeFormat.entries(range)) of "
        + "\(link.fileName) (\(reason))"
    )
    return segment.record
  }

  private mutating func removeFromLog(_ link: ChainLink) {
    let name = link.fileName
    guard fileExists(name), !filesToQuarantine.contains(name) else { return }
    filesToQuarantine.append(name)
    reasons.append("\(name) will be removed from the log and moved to quarantine/")
  }

  /// Adds an empty active segment.
  private mutating func appendSegment(
    firstIndex: LogIndex, previousTerm: Term, using generator: inout some RandomNumberGenerator
  ) {
    lastSequence += 1
    let header = SegmentHeader(
      purpose: .rebuilt, group: state.group, uid: freshUID(using: &generator),
      salt: generator.next(),
      sequence: lastSequence, firstIndex: firstIndex, previousTerm: previousTerm)
    let record = SegmentRecord(header: header, capacity: options.segmentBytes)
    let segment = RebuiltSegment(record, header, [])
    segmentSteps += segment.writeSteps + segment.renameSteps
    state.segments.append(record)
    state.isClosed = false
  }

  /// Returns a UID that no listed, unlisted or planned segment uses.
  private mutating func freshUID(using generator: inout some RandomNumberGenerator) -> UID {
    let listed = (manifests + [state]).flatMap(\.segments).map(\.uid)
    let used = Set(listed + evidence.unlistedFiles.compactMap(\.scan?.header.uid) + newSegmentUIDs)
    let uid = UID(using: &generator) { used.contains($0) }
    newSegmentUIDs.append(uid)
    return uid
  }
}
