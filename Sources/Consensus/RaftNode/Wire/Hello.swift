package import LogBuffers
package import LogFormat

/// The handshake that a node sends first on every connection, and again when its contents change.
///
/// The encoding is limited to `bytesMax` bytes, because the receiver must read the entire handshake
/// before it can validate the sender.
///
///     offset size
///          0    4  CRC32C of all following bytes
///          4    4  magic "RLHI"
///          8    2  oldest supported protocol version
///         10    2  newest supported protocol version
///         12    1  state: 0 no cluster, 1 agreed to bootstrap, 2 bootstrapped, 3 declines to lead
///         13    1  1 if the recipient was rolled back, 2 if that is unconfirmed, otherwise 0
///         14    2  highest version that the sender's state machine supports
///         16    8  node ID
///         24   16  incarnation
///         40   16  group ID, or zero
///         56    8  `observedTerm`: highest term received from the recipient, or 0 if unknown
///         64    4  b: number of boots, at most 16
///         68 16*b  recent boots, oldest first: counter, random value (u64 each)
///               2  a: length of the address
///               a  sender's address, UTF-8
///               8  highest index that the recipient acknowledged in `observedTerm`
///               2  c: length of the client address
///               c  sender's client address, UTF-8
///               8  index of a committed configuration without the recipient, or 0
///               8  `committedConfiguration`
///               8  size of the largest state that the sender has memory for, or 0
///               1  n: size of the cluster name, or 0
///               n  cluster name, UTF-8
///               8  sender's wall clock
///               8  `requestTime`
///              32  `logClock`, and the term and index of the sender's last entry
package struct Hello: Hashable, Sendable {
  static let magic: UInt32 = 0x4948_4C52  // "RLHI"
  private static let fixedBytes = 68
  /// The maximum number of boots in a handshake.
  package static let bootsMax = 16
  /// The maximum encoded size in bytes.
  package static let bytesMax =
    fixedBytes + 16 * bootsMax + 2 * (2 + addressBytesMax) + 80 + 1 + ClusterName.bytesMax
  /// The maximum length of the address in bytes. A longer address is omitted from the handshake,
  /// but members can still find it in the configuration.
  private static let addressBytesMax = 512
  /// The protocol versions that this build supports.
  package static let supportedVersions: ClosedRange<UInt16> = 11...11

  package var versions: ClosedRange<UInt16>
  package var identity: PeerIdentity
  /// The sender's recent boots, ending with the current boot. Empty until the sender belongs to a
  /// cluster.
  package var boots: [Boot]
  /// The highest term that the sender has received from the recipient, or 0 if unknown.
  ///
  /// A node persists a term before sending messages in it. If the recipient's stored term is lower
  /// than this value, the recipient has therefore lost its hard state, including its vote.
  package var observedTerm: Term
  /// The highest index that the recipient acknowledged to the sender in `observedTerm`, or 0.
  package var acknowledgedIndex: LogIndex = 0
  /// The index of the sender's latest configuration if it is committed and does not include the
  /// recipient, or 0. This is how a member learns of its removal.
  package var excludingConfiguration: LogIndex = 0
  /// In a reply, the index of the sender's last committed configuration.
  package var committedConfiguration: LogIndex = 0
  /// The sender's `NodeOptions.stateBytesMax`.
  package var stateBytesMax: Int?
  /// The name of the cluster that the sender belongs to, or is configured to form or join.
  package var clusterName: ClusterName?
  /// The highest version that the sender's state machine supports.
  package var supportedVersion = 1
  /// Whether the recipient's boot history omits a boot that the sender saw earlier. A reply with
  /// this flag rejects the connection.
  package var isRecipientRolledBack = false
  /// The same for a boot that may have been forged. Only `committedConfiguration` then counts.
  package var isRecipientSuspect = false
  /// Whether this reply precedes a rejection.
  package var isRejection: Bool { isRecipientRolledBack || isRecipientSuspect }
  /// Whether the sender, which must be bootstrapped, is shutting down, stalled or not intact.
  package var declinesLeadership = false
  /// The time on the sender's wall clock.
  package var clock = LogTime.epoch
  /// The monotonic time in milliseconds at which the connecting node sent its handshake. A reply
  /// repeats it, so that the connecting node can tell how old `clock` may be.
  package var requestTime: Int64 = 0
  /// The sender's `LogClock`, or the epoch if its log is not open.
  package var logClock = ClockReading()
  /// The sender's last entry, from which `logClock` has advanced.
  package var lastEntry = LogPosition()
  /// The sender's address, or an empty string. A recipient that has no address for the sender uses
  /// this one to connect back.
  package var address: String
  /// The address at which the sender serves clients, or an empty string.
  package var clientAddress: String

  package init(
    _ identity: PeerIdentity, boots: [Boot] = [], observedTerm: Term = 0, address: String = "",
    clientAddress: String = "", versions: ClosedRange<UInt16> = Hello.supportedVersions
  ) {
    self.identity = identity
    self.observedTerm = observedTerm
    self.address = address.utf8.count <= Self.addressBytesMax ? address : ""
    self.clientAddress = clientAddress.utf8.count <= Self.addressBytesMax ? clientAddress : ""
    self.boots = boots.suffix(Self.bootsMax)
    self.versions = versions
  }

  package var encoded: Bytes {
    var writer = ByteWriter(capacity: Self.bytesMax)
    writer.u32(0)
    writer.u32(Self.magic)
    writer.u16(versions.lowerBound)
    writer.u16(versions.upperBound)
    writer.u8(identity.group == nil ? 0 : !identity.isBootstrapped ? 1 : declinesLeadership ? 3 : 2)
    writer.u8(isRecipientRolledBack ? 1 : isRecipientSuspect ? 2 : 0)
    writer.u16(UInt16(supportedVersion))
    writer.u64(identity.id)
    writer.uid(identity.incarnation)
    writer.uid(identity.group ?? UID(high: 0, low: 0))
    writer.u64(observedTerm)
    writer.u32(UInt32(boots.count))
    for boot in boots {
      writer.u64(boot.counter)
      writer.u64(boot.random)
    }
    writer.u16(UInt16(address.utf8.count))
    for byte in address.utf8 { writer.u8(byte) }
    writer.u64(acknowledgedIndex)
    writer.u16(UInt16(clientAddress.utf8.count))
    for byte in clientAddress.utf8 { writer.u8(byte) }
    writer.u64(excludingConfiguration)
    writer.u64(committedConfiguration)
    writer.u64(UInt64(stateBytesMax ?? 0))
    writer.clusterName(clusterName)
    writer.u64(min(clock, .max).milliseconds)
    writer.u64(UInt64(bitPattern: requestTime))
    for value in [logClock.time.milliseconds, logClock.timeline, lastEntry.term, lastEntry.index] {
      writer.u64(value)
    }
    let checksum = writer.crc32c(4..<writer.count)
    writer.replace(at: 0, with: checksum)
    return writer.finish()
  }

  package init(decoding bytes: RawSpan) throws(FormatError) {
    var reader = ByteReader(bytes)
    let checksum = try reader.u32()
    guard try reader.u32() == Self.magic else {
      throw FormatError(.badMagic, "the peer is not a raftlog node", at: 4)
    }
    guard CRC32C.checksum(bytes.extracting(4..<bytes.byteCount)) == checksum else {
      throw FormatError(.badChecksum, "handshake checksum mismatch")
    }
    let (oldest, newest) = (try reader.u16(), try reader.u16())
    let state = try reader.u8()
    let rejection = try reader.u8()
    (isRecipientRolledBack, isRecipientSuspect) = (rejection == 1, rejection > 1)
    supportedVersion = Int(try reader.u16())
    let id = try reader.u64()
    let incarnation = try reader.uid()
    let group = try reader.uid()
    observedTerm = try reader.counter()
    let count = Int(try reader.u32())
    guard oldest <= newest, state <= 3, count <= Self.bootsMax
    else {
      throw FormatError(
        .inconsistent, "handshake has an invalid version range, state or boot count", at: 8)
    }
    versions = oldest...newest
    identity = PeerIdentity(
      id: id, incarnation: incarnation, group: state == 0 ? nil : group, isBootstrapped: state >= 2)
    declinesLeadership = state == 3
    boots = []
    for _ in 0..<count {
      boots.append(Boot(counter: try reader.counter(), random: try reader.u64()))
    }
    address = try Self.readAddress(&reader)
    clientAddress = ""
    // The rest depends on the version. `PeerRegistry` rejects the peer and names its versions.
    guard versions.overlaps(Self.supportedVersions) else { return }
    acknowledgedIndex = try reader.counter()
    clientAddress = try Self.readAddress(&reader)
    excludingConfiguration = try reader.counter()
    committedConfiguration = try reader.counter()
    let stateBytes = try reader.u64()
    stateBytesMax = stateBytes > 0 ? Int(clamping: stateBytes) : nil
    clusterName = try reader.clusterName()
    clock = LogTime(milliseconds: try reader.counter())
    requestTime = Int64(bitPattern: try reader.u64())
    logClock.time = LogTime(milliseconds: try reader.counter())
    logClock.timeline = try reader.u64()
    lastEntry = LogPosition(term: try reader.counter(), index: try reader.counter())
    guard reader.remaining == 0 else {
      throw FormatError(.inconsistent, "handshake has trailing bytes", at: reader.offset)
    }
  }

  private static func readAddress(_ reader: inout ByteReader) throws(FormatError) -> String {
    let length = Int(try reader.u16())
    let text = Bytes(copying: try reader.span(length))
    guard length <= addressBytesMax, let address = String(validating: text.array, as: UTF8.self)
    else { throw FormatError(.inconsistent, "handshake has an invalid address", at: reader.offset) }
    return address
  }
}
