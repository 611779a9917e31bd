/// The trimming options of `XADD` and `XTRIM`. Trimming removes the oldest entries first.
package struct StreamTrim: Hashable, Sendable {
  package enum Bound: Hashable, Sendable {
    /// `MAXLEN` keeps at most this number of entries.
    case length(Int)
    /// `MINID` removes the entries with a lower ID.
    case id(StreamID)
  }

  package var bound: Bound
  /// The maximum number of entries to remove, or `nil` for no limit.
  package var limit: Int?
}

extension StreamTrim {
  /// Parses the options of `XTRIM`.
  init(_ arguments: inout Arguments) throws(CommandError) {
    var options = Options()
    while try options.take(&arguments) {}
    guard arguments.isAtEnd else { throw .syntax }
    self = try options.finish(
      orElse: CommandError("ERR syntax error, XTRIM must be called with a trimming strategy"))!
  }

  /// Collects trimming options one at a time, because `XADD` mixes them with other options.
  struct Options {
    private var bound: Bound?
    private var isApproximate = false
    private var limit: Int64?

    /// Consumes one option. Returns `false` if the next argument is not a trimming option.
    mutating func take(_ arguments: inout Arguments) throws(CommandError) -> Bool {
      if arguments.takeOption("MAXLEN") {
        try begin(&arguments)
        let length = try arguments.integer()
        guard length >= 0 else { throw CommandError("ERR The MAXLEN argument must be >= 0.") }
        bound = .length(Int(length))
      } else if arguments.takeOption("MINID") {
        try begin(&arguments)
        bound = .id(try StreamID(arguments.next(), missing: 0))
      } else if arguments.takeOption("LIMIT") {
        let limit = try arguments.integer()
        guard limit >= 0 else { throw CommandError("ERR The LIMIT argument must be >= 0.") }
        self.limit = limit
      } else {
        return false
      }
      return true
    }

    private mutating func begin(_ arguments: inout Arguments) throws(CommandError) {
      guard bound == nil else {
        throw CommandError(
          "ERR syntax error, MAXLEN and MINID options at the same time are not compatible")
      }
      isApproximate = arguments.takeOption("~")
      if !isApproximate { _ = arguments.takeOption("=") }
    }

    /// Validates the collected options.
    ///
    /// - Parameter missingStrategyError: The error to throw if neither `MAXLEN` nor `MINID` was
    ///   given, or `nil` if trimming is optional.
    /// - Returns: `nil` if no trimming was requested.
    func finish(orElse missingStrategyError: CommandError? = nil) throws(CommandError) -> StreamTrim? {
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
      // `~` permits keeping extra entries, but this implementation always trims exactly.
      return bound.map { StreamTrim(bound: $0, limit: limit.flatMap { $0 > 0 ? Int($0) : nil }) }
    }
  }
}

extension EntryStream {
  /// Trims the stream and returns the number of entries removed.
  mutating func trim(_ trim: StreamTrim) -> Int {
    let excess =
      switch trim.bound {
      case .length(let length): max(0, count - length)
      case .id(let id): count(before: id)
      }
    let removed = min(excess, trim.limit ?? excess)
    removeFirst(removed)
    return removed
  }
}
