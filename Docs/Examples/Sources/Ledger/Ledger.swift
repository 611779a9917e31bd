import ArgumentParser
import LogStorage

/// The event that the log stores.
struct Transaction: Codable {
  var account: String
  var amount: Int
}

/// The state that results from all events.
struct Accounts: Codable {
  var balances: [String: Int] = [:]

  mutating func apply(_ event: Transaction) { balances[event.account, default: 0] += event.amount }
}

@main
struct Ledger: AsyncParsableCommand {
  static let configuration = CommandConfiguration(
    abstract: "Records a transaction in a write-ahead log, and prints the new balance.")

  @Option(help: "The directory of the log.") var data = "ledger"
  @Option(help: "The number of events between snapshots.") var snapshotEntries: LogIndex = 1000
  @Flag(help: "Subtract the amount instead of adding it.") var withdraw = false
  @Argument var account: String
  @Argument var amount: UInt32

  func run() async throws {
    let event = Transaction(account: account, amount: withdraw ? -Int(amount) : Int(amount))

    try await SegmentedLog.withLog(at: data, codec: .json(Transaction.self)) { log in
      var accounts = try await log.loadSnapshot(as: Accounts.self) ?? Accounts()
      for try await entry in log.entries(from: .afterSnapshot) { accounts.apply(entry.value) }

      // Only this task uses the log, so it can validate, append and then apply. A server with
      // concurrent tasks must apply the entries by reading them, as the guide shows.
      guard accounts.balances[account, default: 0] + event.amount >= 0 else {
        throw ValidationError("\(account) has insufficient funds")
      }
      let index = try await log.append(event)
      accounts.apply(event)
      print(account, accounts.balances[account, default: 0])

      if index - (log.snapshotIndex ?? 0) >= snapshotEntries {
        try await log.saveSnapshot(accounts, through: index)
      }
    }
  }
}
