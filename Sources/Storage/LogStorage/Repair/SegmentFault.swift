package import LogFormat
package import LogRecovery

/// The first problem that a scrub found in a segment.
package enum SegmentFault: Error {
  /// The file does not exist or is not a regular file.
  case fileMissing
  /// A read failed.
  case unreadable(ReadFailure)
  /// A frame that belongs to the log is missing or corrupt.
  case invalidFrame(SegmentBreak)
  /// The last frame has an unexpected end offset or checksum.
  case endMismatch(offset: Int, expected: Int)
  /// The active segment has intact frames, but has lost some of its preallocated space.
  case shortFile(bytes: Int, expected: Int)
  /// The size of a sealed file differs from the size in the manifest.
  case sizeMismatch(bytes: Int, expected: Int)
  /// The header is corrupt or differs from the manifest.
  case headerMismatch
  /// All frames are valid, but the file's digest differs from the digest in the manifest.
  case digestMismatch
  /// The footer is valid, but its digest differs from the digest in the manifest.
  case footerMismatch
  /// The footer cannot be decoded.
  case invalidFooter(FormatError)
}

extension SegmentFault: CustomStringConvertible {
  package var description: String {
    switch self {
    case .fileMissing: "file is missing"
    case .unreadable(let failure): "\(failure)"
    case .invalidFrame(let frame): "frame \(frame.ordinal) at byte \(frame.offset): \(frame.detail)"
    case .endMismatch(let offset, let expected):
      "last frame does not match the recorded end (ends at byte \(offset), expected \(expected))"
    case .shortFile(let bytes, let expected), .sizeMismatch(let bytes, let expected):
      "file has \(bytes) bytes, expected \(expected)"
    case .headerMismatch: "header is corrupt or does not match the manifest"
    case .digestMismatch: "file digest does not match the manifest"
    case .footerMismatch: "footer does not match the manifest"
    case .invalidFooter(let error): "invalid footer: \(error.message)"
    }
  }
}
