/// The trimming options of `XADD` and `XTRIM`. Trimming removes the oldest entries first.
package struct StreamTrim: Hashable, Sendable {
  package enum Bound: Hashable, Sendable {
    /// `MAXLEN` keeps at most this number of entries.
    case maxLength(Int)
    /// `MINID` removes the entries with a lower ID.
    case minID(StreamID)
  }

  package var bound: Bound
  /// The maximum number of entries to remove, or `nil` for no limit.
  package var limit: Int?
  /// Whether `~` was given without `LIMIT`, which selects `defaultLimit`.
  var hasDefaultLimit = false

  /// The same as in Redis with its default settings.
  static let defaultLimit = 10_000
}

extension StreamTrim {
  /// Parses the options of `XTRIM`.
  init(_ arguments: inout Arguments) throws(CommandError) {
    var options = OptionParser()
    while try options.consumeOption(&arguments) {}
    guard arguments.isAtEnd else { throw .syntax }
    self = try options.finish(
      orThrow: CommandError("ERR syntax error, XTRIM must be called with a trimming strategy"))!
  }

  /// Collects trimming options one at a time, because `XADD` mixes them with other options.
  struct OptionParser {
    private var bound: Bound?
    private var isApproximate = false
    private var limit: Int64?

    /// Consumes one option. Returns `false` if the next argument is not a trimming option.
    mutating func consumeOption(_ arguments: inout Arguments) throws(CommandError) -> Bool {
      if arguments.consumeOption("MAXLEN") {
        try beginStrategy(&arguments)
        let length = try arguments.nextInteger()
        guard length >= 0 else { throw CommandError("ERR The MAXLEN argument must be >= 0.") }
        bound = .maxLength(Int(length))
      } else if arguments.consumeOption("MINID") {
        try beginStrategy(&arguments)
        bound = .minID(try StreamID(arguments.next(), defaultSequence: 0))
      } else if arguments.consumeOption("LIMIT") {
        let limit = try arguments.nextInteger()
        guard limit >= 0 else { throw CommandError("ERR The LIMIT argument must be >= 0.") }
        self.limit = limit
      } else {
        return false
      }
      return true
    }

    private mutating func beginStrategy(_ arguments: inout Arguments) throws(CommandError) {
      guard bound == nil else {
        throw CommandError(
          "ERR syntax error, MAXLEN and MINID options at the same time are not compatible")
      }
      isApproximate = arguments.consumeOption("~")
      if !isApproximate { _ = arguments.consumeOption("=") }
    }

    /// Validates the collected options.
    ///
    /// - Parameter missingStrategyError: The error to throw if neither `MAXLEN` nor `MINID` was
    ///   given, or `nil` if trimming is optional.
    /// - Returns: `nil` if no trimming was requested.
    func finish(orThrow missingStrategyError: CommandError? = nil) throws(CommandError)
      -> StreamTrim?
    {
      if bound == nil {
        if limit ?? 0 != 0 {
          throw CommandError(
            "ERR syntax error, LIMIT cannot be used without specifying a trimming strategy")
        }
        if let missingStrategyError { throw missingStrategyError }
      }
      guard limit == nil || isApproximate else {
        throw CommandError("ERR syntax error, LIMIT cannot be used without the special ~ option")
      }
      // `~` permits keeping extra entries. This implementation trims exactly, up to the limit.
      return bound.map {
        StreamTrim(
          bound: $0, limit: limit.flatMap { $0 > 0 ? Int($0) : nil },
          hasDefaultLimit: isApproximate && limit == nil)
      }
    }
  }
}

extension RecordStream {
  /// Trims the stream and returns the number of records removed.
  @discardableResult
  mutating func trim(_ options: StreamTrim, _ usage: inout LogUsage) -> Int {
    let limit = options.hasDefaultLimit ? StreamTrim.defaultLimit : options.limit
    return trim(&usage, limit: limit ?? .max) { oldest, count, _ in
      switch options.bound {
      case .maxLength(let length): count > length
      case .minID(let id): oldest < id
      }
    }
  }
}
