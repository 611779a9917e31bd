import LogFormat
import Raft
import RaftLogToolSupport
import RaftSimulation

extension ClusterTraceEvent {
  /// The event encoded as a single line of JSON.
  ///
  /// The following example is abbreviated and wrapped:
  ///
  ///     {"format":"raftlog-sim.event/1", "time":..., "node":1, "event":"receive",
  ///      "term":3, "vote":2, "role":"follower", "leader":2, "commit":7, "lastIndex":9, ...
  ///      "members":[{"id":1,"suffrage":"voter"},...], "joint":null, "receivedFrom":"...",
  ///      "received":{"from":2,"to":1,"term":3,"type":"append",...}, "sent":[{...}]}
  ///
  /// Messages include all their fields, with `null` for absent values. Keys generally follow the
  /// property names in `Message`. A vote's term is named `electionTerm` to distinguish it from the
  /// envelope's term.
  var jsonLine: [UInt8] {
    var json = JSONWriter(format: "raftlog-sim.event/1")
    json.field("time", time)
    json.field("node", node)
    json.field("event", name)
    json.field("term", hardState.term)
    json.field("vote", hardState.vote)
    if let status { json.status(status) } else { json.field("role", "down") }
    if let received {
      json.field("receivedFrom", received.incarnation.description)
      json.object("received") { $0.envelope(received.envelope) }
    }
    json.objects("sent", sent) { $0.envelope($1) }
    return json.finish()
  }
}

extension JSONWriter {
  fileprivate mutating func status(_ status: Status) {
    field("role", status.role.rawValue)
    field("leader", status.leader)
    field("commit", status.commit)
    field("applied", status.applied)
    field("durable", status.durable)
    field("compacted", status.compacted)
    field("lastIndex", status.last.index)
    field("lastTerm", status.last.term)
    field("hasLossRecord", status.lossRecord != nil)
    field("configurationIndex", status.configuration.index)
    configuration(status.configuration.configuration)
  }

  private mutating func configuration(_ configuration: Configuration) {
    objects("members", configuration.members) { json, member in
      json.field("id", member.id)
      json.field("incarnation", member.incarnation.description)
      json.field("suffrage", "\(member.suffrage)")
      json.field("address", member.address)
      json.field("replaced", member.replaced)
    }
    field("joint", configuration.joint.map { "\($0)" })
  }

  fileprivate mutating func envelope(_ envelope: Envelope) {
    field("from", envelope.from)
    field("to", envelope.to)
    field("term", envelope.term)
    switch envelope.message {
    case .preVote(let request): vote("preVote", request)
    case .preVoteReply(let reply): voteReply("preVoteReply", reply)
    case .vote(let request): vote("vote", request)
    case .voteReply(let reply): voteReply("voteReply", reply)
    case .append(let request): append(request)
    case .appendReply(let reply): appendReply(reply)
    case .chunk(let chunk): self.chunk(chunk)
    case .chunkReply(let reply):
      field("type", "chunkReply")
      field("uid", reply.uid.description)
      field("received", reply.received)
      epoch(reply.epoch)
    case .timeoutNow: field("type", "timeoutNow")
    case .read(let request):
      field("type", "read")
      field("id", request.id.rawValue)
      boot(request.boot)
    case .readReply(let reply):
      field("type", "readReply")
      field("id", reply.id.rawValue)
      boot(reply.boot)
      field("index", reply.index)
    case .propose(let request):
      field("type", "propose")
      field("id", request.proposal.id.rawValue)
      boot(request.boot)
      field("sequence", request.sequence)
      field("count", request.proposal.count)
      field("bytes", request.proposal.bytes)
      field("fence", request.proposal.fence)
    case .proposeReply(let reply):
      field("type", "proposeReply")
      field("id", reply.id.rawValue)
      boot(reply.boot)
      outcome(reply.outcome)
    case .repair(let request):
      field("type", "repair")
      field("first", request.first)
      field("last", request.last)
    case .repairReply(let reply):
      field("type", "repairReply")
      field("first", reply.first)
      field("compacted", reply.compacted)
    case .runtime: field("type", "runtime")
    }
  }

  private mutating func vote(_ type: String, _ request: VoteRequest) {
    field("type", type)
    field("electionTerm", request.term)
    position("last", request.last)
    field("voterIncarnation", request.voterIncarnation.description)
    field("isTransfer", request.isTransfer)
  }

  private mutating func voteReply(_ type: String, _ reply: VoteReply) {
    field("type", type)
    field("electionTerm", reply.term)
    field("isGranted", reply.isGranted)
  }

  private mutating func append(_ request: AppendRequest) {
    field("type", "append")
    position("previous", request.previous)
    if let entries = request.entries {
      object("entries") { json in
        json.field("first", entries.first)
        json.field("last", entries.last)
        json.field("bytes", entries.bytes)
        json.objects("terms", Array(entries.runs)) {
          $0.field("from", $1.firstIndex)
          $0.field("term", $1.term)
        }
        json.objects("configurations", entries.configurations) {
          $0.field("index", $1.index)
          $0.configuration($1.configuration)
        }
      }
    } else {
      field("entries", String?.none)
    }
    field("commit", request.commit)
    epoch(request.epoch)
    field("firstContactIndex", request.firstContactIndex)
    position("acknowledged", request.acknowledged)
    field("round", request.round)
  }

  private mutating func appendReply(_ reply: AppendReply) {
    field("type", "appendReply")
    switch reply.result {
    case .matched(let index):
      field("result", "matched")
      field("match", index)
    case .rejected(let previous, let hint):
      field("result", "rejected")
      field("previousIndex", previous)
      position("hint", hint)
    case .bootMismatch: field("result", "bootMismatch")
    case .staleTerm: field("result", "staleTerm")
    case .busy: field("result", "busy")
    case .entryLost(let index):
      field("result", "entryLost")
      field("index", index)
    }
    epoch(reply.epoch)
    field("round", reply.round)
    if let timing = reply.timing { field("voteLease", "\(timing.voteLease)") }
  }

  private mutating func chunk(_ chunk: FileChunk) {
    switch chunk.file {
    case .snapshot(let info):
      field("type", "snapshot")
      position("position", info.position)
      field("configurationIndex", info.configuration.index)
      configuration(info.configuration.configuration)
    case .segment(let info):
      field("type", "segment")
      position("previous", info.previous)
      position("last", info.last)
    }
    field("uid", chunk.file.uid.description)
    field("fileBytes", chunk.file.bytes)
    field("offset", chunk.offset)
    field("bytes", chunk.bytes)
    epoch(chunk.epoch)
    field("firstContactIndex", chunk.firstContactIndex)
  }

  private mutating func outcome(_ outcome: RequestOutcome) {
    switch outcome {
    case .done(let position):
      field("outcome", "done")
      self.position("position", position)
    case .rejected(let reason): field("outcome", "rejected: \(reason)")
    case .unknown: field("outcome", "unknown")
    }
  }

  private mutating func position(_ name: String, _ position: LogPosition?) {
    guard let position else { return field(name, String?.none) }
    object(name) {
      $0.field("index", position.index)
      $0.field("term", position.term)
    }
  }

  private mutating func epoch(_ epoch: ReplicationEpoch) {
    object("epoch") {
      $0.field("addedAt", epoch.addedAt)
      if let boot = epoch.boot { $0.boot(boot) } else { $0.field("boot", String?.none) }
    }
  }

  private mutating func boot(_ boot: Boot) {
    object("boot") {
      $0.field("counter", boot.counter)
      $0.field("random", boot.random)
    }
  }
}
