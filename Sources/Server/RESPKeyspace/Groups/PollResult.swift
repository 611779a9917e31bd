package import RESPCodec

/// What an `XREAD`, `XREADGROUP`, `XCLAIM` or `XAUTOCLAIM` would do.
package enum PollResult: Equatable {
  /// The command changes nothing, so it need not go through the log.
  case reply(Reply)
  case changesGroup
  /// Finding out would take too many steps.
  case tooSlow
}

extension Keyspace {
  /// Tries a command without changing the keyspace. This keeps idle consumers out of the log.
  ///
  /// - Parameters:
  ///   - command: A read, or a command that delivers records.
  ///   - stepsMax: The limit on the work, as `ReadBudget` counts it.
  package func poll(_ command: Command, stepsMax: Int = .max) -> PollResult {
    switch command {
    case .read(let read):
      var budget = ReadBudget(bytes: replyBytesMax, steps: stepsMax)
      let reply = execute(read, &budget)
      return budget.steps < 0 ? .tooSlow : .reply(reply)
    case .write(let write):
      var copy = self
      return copy.poll(write, stepsMax: stepsMax)
    }
  }

  private mutating func poll(_ command: WriteCommand, stepsMax: Int) -> PollResult {
    // The changes are discarded, so a wrong local clock can only delay or hasten the proposal. Keys
    // must still expire by the replicated clock.
    let now = readTime
    let (stepsPerStream, stepsPerDelivery) = (2, 4)
    hasGroupChanged = false
    resetDeliveryBudget()
    do throws(CommandError) {
      let reply: Reply
      switch command {
      case .readGroup(let read):
        // One new record is enough to show a change. A pending record is not, because it may have
        // been deleted.
        if read.sources.allSatisfy({ $0.position == .undelivered }) { deliveryBudget = 1 }
        var count = min(read.count ?? .max, deliveryBudget)
        if count > 1, read.sources.count == 1, let consumer = read.consumer {
          let group = try? stream(read.sources[0].key)?.groups[consumer.group]
          count = min(count, group?.consumers[consumer.name]?.pending.count ?? 0)
        }
        let perStream = count * stepsPerDelivery + stepsPerStream
        guard read.sources.count * perStream <= stepsMax else { return .tooSlow }
        reply = try apply(read)
      case .claim(let claim):
        guard claim.ids.count * stepsPerDelivery <= stepsMax else { return .tooSlow }
        reply = try apply(claim, at: now)
      case .autoClaim(let claim):
        let group = try? stream(claim.target.key)?.groups[claim.target.group]
        guard
          min(claim.count, deliveryBudget, group?.pending.count ?? 0) * stepsPerDelivery <= stepsMax
        else {
          return .tooSlow
        }
        reply = try apply(claim, at: now)
      default: return .changesGroup
      }
      return hasGroupChanged ? .changesGroup : .reply(reply)
    } catch {
      return .reply(error.reply)
    }
  }
}
