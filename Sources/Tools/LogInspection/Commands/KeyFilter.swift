import ArgumentParser

/// The `--key` option, which selects requests to the Redis server.
struct KeyFilter: ParsableArguments {
  @Option(
    name: .customLong("key"),
    help: .init(
      """
      Print only the Redis requests that name a matching key or delete all keys. `*` matches any \
      bytes, and `?` matches one byte. Repeat the option for each pattern.
      """, valueName: "pattern"))
  var patterns: [String] = []

  var isActive: Bool { !patterns.isEmpty }

  /// Returns the part of `payload` to print, or `nil` to omit the entry. An undecodable payload is
  /// kept, because it may involve the key.
  func apply(to payload: DecodedPayload) -> DecodedPayload? {
    guard isActive else { return payload }
    switch payload {
    case .requests(let requests):
      let globs = patterns.map { Array($0.utf8) }
      let matching = requests.filter { globs.contains(where: $0.matches) }
      return matching.isEmpty ? nil : .requests(matching)
    case .undecodable: return payload
    case .configuration, .relocation, .sessionReset, .opaque: return nil
    }
  }
}
