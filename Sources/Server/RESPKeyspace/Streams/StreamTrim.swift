// StreamTrim: how much of a stream is kept: the options that `XADD` and `XTRIM` share.

/// What goes, the oldest entries first.
package struct StreamTrim: Hashable, Sendable {
  package enum Bound: Hashable, Sendable {
    /// So many entries stay.
    case length(Int)
    /// Entries before this one go.
    case id(StreamID)
  }

  package var bound: Bound
  /// Entries that go at most; nil for as many as there are.
  package var limit: Int?
}

extension StreamTrim {
  /// The options of `XTRIM`.
  init(_ arguments: inout Arguments) throws(CommandError) {
    var options = Options()
    while try options.take(&arguments) {}
    guard arguments.isAtEnd else { throw .syntax }
    self = try options.finish(
      orElse: CommandError("ERR syntax error, XTRIM must be called with a trimming strategy"))!
  }

  /// Options as far as they were read.
  struct Options {
    private var bound: Bound?
    private var isApproximate = false
    private var limit: Int64?

    /// - Returns: false if the next argument is none of them.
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

    /// - Parameter missing: what is wrong if nothing is to go; nil if that is well.
    /// - Returns: nil if nothing is to go.
    func finish(orElse missing: CommandError? = nil) throws(CommandError) -> StreamTrim? {
      if bound == nil {
        if limit ?? 0 != 0 {
          throw CommandError(
            "ERR syntax error, LIMIT cannot be used without specifying a trimming strategy")
        }
        if let missing { throw missing }
      }
      guard limit == nil || isApproximate else {
        throw CommandError("ERR syntax error, LIMIT cannot be used without the special ~ option")
      }
      // Whoever allows to keep more than that gets what was asked for.
      return bound.map { StreamTrim(bound: $0, limit: limit.flatMap { $0 > 0 ? Int($0) : nil }) }
    }
  }
}

extension EntryStream {
  /// - Returns: how many entries went.
  mutating func trim(_ trim: StreamTrim) -> Int {
    let wanted =
      switch trim.bound {
      case .length(let length): max(0, count - length)
      case .id(let id): count(before: id)
      }
    let removed = min(wanted, trim.limit ?? wanted)
    removeFirst(removed)
    return removed
  }
}
