// ScrubRequests: what is damaged on a node's disk, and who waits until all of it was looked at.
//
// What must always hold: whoever asks is told of everything that is damaged then, whenever it was found.

/// What a look at all of a log has shown.
public struct ScrubReport: Hashable, Sendable {
  /// How many segments the log has.
  public let segments: Int
  /// How many files were mended meanwhile: segments, and the newest snapshot.
  public let healed: Int
  /// What is wrong with those that are still damaged: file, place and reason.
  public let damages: [String]
}

struct ScrubRequests {
  /// Files that are damaged, and what is wrong with them.
  private var damages: [String: String] = [:]
  private var waiting: [(healed: Int, reply: Reply<ScrubReport>)] = []

  var areAwaited: Bool { !waiting.isEmpty }

  mutating func add(_ reply: Reply<ScrubReport>) { waiting.append((0, reply)) }

  mutating func found(_ file: String, _ fault: String) { damages[file] = fault }

  mutating func healed(_ file: String) {
    damages[file] = nil
    for i in waiting.indices { waiting[i].healed += 1 }
  }

  /// All was looked at, and mended if anybody could help.
  mutating func finish(segments: Int) {
    guard !waiting.isEmpty else { return }
    let damages = damages.sorted { $0.key < $1.key }.map { "\($0.key): \($0.value)" }
    for (healed, reply) in waiting {
      reply.succeed(ScrubReport(segments: segments, healed: healed, damages: damages))
    }
    waiting = []
  }

  mutating func end() {
    for (_, reply) in waiting { reply.fail(.stopped) }
    waiting = []
  }
}
