import RESPCodec

/// The options of `SET` and `GETEX`.
package struct SetOptions: Hashable, Sendable {
  enum Condition: Hashable {
    case always
    case absent
    case present
    /// `IFEQ`, as in Valkey.
    case equal([UInt8])
  }

  /// What happens to the key's deadline.
  package enum Deadline: Hashable, Sendable {
    case remove
    case keep
    case set(Expiry)
  }

  var condition = Condition.always
  var deadline = Deadline.remove
  /// Whether to reply with the previous value.
  var returnsOldValue = false
}

extension SetOptions {
  /// Parses the options of `SET` or `GETEX`. An option may be repeated, but not contradicted.
  init(_ command: WriteCommand.Name, _ arguments: inout Arguments) throws(CommandError) {
    let isSet = command == .set
    if !isSet { deadline = .keep }
    var expiry: (form: Expiry.Form, text: [UInt8])?
    // Whether `KEEPTTL` or `PERSIST` was given.
    var isFixed = false
    options: while !arguments.isAtEnd {
      for form in Expiry.Form.allCases
      where !isFixed && form == expiry?.form ?? form && arguments.consumeOption(form.rawValue) {
        expiry = (form, arguments.next())
        continue options
      }
      if expiry == nil, arguments.consumeKeyword(isSet ? "KEEPTTL" : "PERSIST") {
        (deadline, isFixed) = (isSet ? .keep : .remove, true)
      } else if isSet, arguments.consumeKeyword("GET") {
        returnsOldValue = true
      } else if isSet, condition == .always || condition == .absent, arguments.consumeKeyword("NX")
      {
        condition = .absent
      } else if isSet, condition == .always || condition == .present, arguments.consumeKeyword("XX")
      {
        condition = .present
      } else if isSet, condition == .always, arguments.consumeOption("IFEQ") {
        condition = .equal(arguments.next())
      } else {
        throw .syntax
      }
    }
    guard let expiry else { return }
    deadline = .set(try Expiry(expiry.text, expiry.form, of: command, mustBePositive: true))
  }
}

extension Keyspace {
  mutating func set(
    _ key: [UInt8], to value: consuming [UInt8], _ options: SetOptions
  ) throws(CommandError) -> Reply {
    let deadline: Int64 =
      switch options.deadline {
      case .remove: 0
      case .keep: item(key)?.deadline ?? 0
      case .set(let expiry): try expiry.deadline(at: clock)
      }
    let old: Reply = options.returnsOldValue ? try string(key).map(Reply.bulk) ?? .null : .null
    let shouldSet =
      switch options.condition {
      case .always: true
      case .absent: self[key] == nil
      case .present: self[key] != nil
      case .equal(let expected): try string(key) == expected
      }
    guard shouldSet else { return old }
    // A value that has already expired does not change a missing key, as `WATCH` can observe.
    if deadline != 0, deadline <= clock {
      remove(key)
    } else {
      set(key, to: value, deadline: deadline)
    }
    return options.returnsOldValue ? old : .ok
  }

  mutating func get(_ key: [UInt8], changing deadline: SetOptions.Deadline) throws(CommandError)
    -> Reply
  {
    guard let value = try string(key) else { return .null }
    switch deadline {
    case .keep: break
    case .remove: _ = persist(key)
    case .set(let expiry): expire(key, at: try expiry.deadline(at: clock))
    }
    return .bulk(value)
  }

  mutating func add(_ amount: Int64, to key: [UInt8]) throws(CommandError) -> Reply {
    guard let value = Int64(decimal: try string(key) ?? [UInt8(ascii: "0")]) else {
      throw .notInteger
    }
    let (sum, didOverflow) = value.addingReportingOverflow(amount)
    guard !didOverflow else { throw .overflow }
    set(key, to: Array(String(sum).utf8), deadline: item(key)?.deadline ?? 0)
    return .integer(sum)
  }

  mutating func append(_ suffix: [UInt8], to key: [UInt8]) throws(CommandError) -> Reply {
    guard let length = try string(key)?.count else {
      set(key, to: suffix)
      return .count(suffix.count)
    }
    guard length + suffix.count <= Self.stringBytesMax else { throw .stringTooLong }
    modifyItem(key) {
      $0.value.append(suffix)
      $0.isAppended = true
    }
    return .count(length + suffix.count)
  }
}
