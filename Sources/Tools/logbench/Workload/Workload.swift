// raftlog-clients: asks real nodes for things while somebody kills them, and looks at what they said.

import ArgumentParser
import RaftLog
import RaftLogToolSupport

struct Workload: ParsableCommand {
  static let configuration = CommandConfiguration(
    commandName: "workload",
    abstract: "Writes to and reads from real nodes, and checks that their answers have an order.",
    discussion: """
      Clients write, read, exchange and count a few keys, and append to a stream, on one node after the \
      other, until the program is asked to end (SIGINT, SIGTERM). Then every node has to answer. The history must be \
      linearizable, with what every node then says of the keys in it, and each entry that was acknowledged must be in the stream of every node, once.
      """)

  @Option(help: "Addresses for clients: HOST:PORT, with commas between them.")
  var at: String

  @Option(help: "Whom to ask in the end, where those are others: HOST:PORT, with commas.")
  var finally: String?

  @Option(help: "What keys begin with; nobody else may use them.")
  var name = "clients"

  @Option(help: "How many clients there are.")
  var clients = 8

  private static func addresses(_ text: String) -> [ClientWorkload.Address] {
    text.split(separator: ",").compactMap { PeerAddress.hostAndPort($0) }
  }

  func validate() throws {
    guard !Self.addresses(at).isEmpty, !Self.addresses(finally ?? at).isEmpty else {
      throw ValidationError("--at and --finally take HOST:PORT,HOST:PORT.")
    }
    guard clients > 0 else { throw ValidationError("--clients takes 1 or more.") }
  }

  func run() throws {
    // Before there are other threads.
    let signals = SignalSet.ending
    signals.block()
    let workload = ClientWorkload(name: name, addresses: Self.addresses(at))
    let count = clients
    // Whoever started this knows from here on that it can be asked to end.
    var output = Output.standard
    try output.line("\(count) clients ask \(at)")
    try output.flush()
    let work = Task.detached { await workload.run(clients: count) }
    _ = signals.wait()
    // Asked again, it ends as other programs do.
    signals.unblock()
    workload.stop()
    var record = blocking { await work.value }
    let pause = record.longestPause
    let last = Self.addresses(finally ?? at)
    let (streams, looks) = blocking { await workload.look(at: last) }
    record.operations += looks
    if let fault = record.fault(in: streams) {
      print(fault)
      throw ExitCode(1)
    }
    print(
      "\(record.operations.count) operations are linearizable, \(record.unknown) of them with an unknown "
        + "outcome; \(record.appended.count) entries are on \(last.count) nodes; nobody had an answer for up to \(pause / 1_000_000) ms"
    )
  }
}
