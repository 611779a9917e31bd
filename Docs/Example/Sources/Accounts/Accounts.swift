import RaftLog

/// An operation on the accounts, encoded as text such as `transfer anna ben 5`.
public enum Command: Sendable {
  case deposit(to: String, Int)
  case transfer(from: String, to: String, Int)

  public var encoded: Bytes {
    switch self {
    case .deposit(let name, let amount): Bytes("deposit \(name) \(amount)")
    case .transfer(let sender, let recipient, let amount):
      Bytes("transfer \(sender) \(recipient) \(amount)")
    }
  }

  /// Decodes a command, or returns `nil` if the entry is malformed.
  public init?(_ entry: CommittedEntry) {
    let fields = entry.payload.text.split(separator: " ", omittingEmptySubsequences: false)
      .map(String.init)
    guard let amount = fields.last.flatMap({ Int($0) }),
      !fields.contains(where: { $0.isEmpty || $0.contains(where: \.isNewline) })
    else { return nil }
    switch (fields[0], fields.count) {
    case ("deposit", 3): self = .deposit(to: fields[1], amount)
    case ("transfer", 4): self = .transfer(from: fields[1], to: fields[2], amount)
    default: return nil
    }
  }
}

/// An in-memory state machine that tracks account balances.
public struct Accounts: StateMachine {
  public enum Output: Equatable, Sendable {
    case done
    case rejected(String)
  }

  public private(set) var balances: [String: Int] = [:]

  public init() {}

  /// Applies a command deterministically.
  ///
  /// An invalid command produces an output instead of an error, because throwing would stop every
  /// node, and would stop it again on each restart.
  public mutating func apply(_ entry: CommittedEntry) -> Output {
    switch Command(entry) {
    case .deposit(let name, let amount): return add(amount, to: name)
    case .transfer(let sender, let recipient, let amount):
      guard balances[sender, default: 0] >= amount else {
        return .rejected("\(sender) has insufficient funds")
      }
      let output = add(amount, to: recipient)
      if output == .done { balances[sender, default: 0] -= amount }
      return output
    case nil: return .rejected("malformed command")
    }
  }

  private mutating func add(_ amount: Int, to name: String) -> Output {
    let (sum, overflow) = balances[name, default: 0].addingReportingOverflow(amount)
    guard amount > 0, !overflow else { return .rejected("invalid amount: \(amount)") }
    balances[name] = sum
    return .done
  }

  /// Takes a copy-on-write copy, which the returned closure writes on another thread.
  public func capture() -> StateCapture {
    let balances = balances
    return { state in
      for (name, balance) in balances.sorted(by: { $0.key < $1.key }) {
        try state.write(Bytes("\(name) \(balance)\n"))
      }
    }
  }

  public mutating func restore(_ state: inout StateReader) throws {
    balances = [:]
    for line in try state.readAll().text.split(separator: "\n") {
      let fields = line.split(separator: " ")
      balances[String(fields[0])] = Int(fields[1])
    }
  }
}
