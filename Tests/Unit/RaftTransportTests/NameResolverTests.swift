import NIOCore
import NIOEmbedded
import RaftTransport
import Testing

@Suite struct NameResolverTests {
  /// A name service that answers only when the test tells it to.
  private final class Names: @unchecked Sendable {
    let loop = EmbeddedEventLoop()
    private(set) var lookups: [String] = []
    private var pending: [String: @Sendable (NameLookup.Outcome) -> Void] = [:]
    /// The outcome of each completed request, as `NAME=ADDRESS` or `NAME=failed`.
    private(set) var results: [String] = []
    lazy var resolver = NameResolver(loop: loop) { [unowned self] name, completion in
      lookups.append(name)
      pending[name] = completion
    }

    func request(_ name: String) {
      resolver.resolve(name).whenComplete { [self] result in
        results.append("\(name)=\((try? result.get())?.first?.ipAddress ?? "failed")")
      }
    }

    func answer(_ name: String, _ address: String) throws {
      pending.removeValue(forKey: name)?(.success([try SocketAddress(ipAddress: address, port: 0)]))
    }

    func fail(_ name: String, isUnknownName: Bool) {
      let failure = NameLookup.Failure(name, "test", isUnknownName: isUnknownName)
      pending.removeValue(forKey: name)?(.failure(failure))
    }

    func wait() { loop.advanceTime(by: NameResolver.timeout) }
  }

  private let names = Names()

  @Test func hungLookupDelaysNoOtherNameAndIsNotRepeated() throws {
    names.request("hung")
    names.request("a")
    try names.answer("a", "10.0.0.1")
    names.request("::1")
    #expect(names.results == ["a=10.0.0.1", "::1=::1"])
    names.wait()
    names.request("hung")
    names.resolver.close()
    #expect(names.results.suffix(2) == ["hung=failed", "hung=failed"])
    #expect(names.lookups == ["hung", "a"])
  }

  @Test func lateAnswerServesTheNextRequest() throws {
    names.request("a")
    names.wait()
    try names.answer("a", "10.0.0.1")
    names.request("a")
    names.wait()
    #expect(names.results == ["a=failed", "a=10.0.0.1"])
  }

  @Test func addressIsRefreshedAndSurvivesAnOutageButNotADeletion() throws {
    for address in ["10.0.0.1", "10.0.0.2"] {
      names.request("a")
      try names.answer("a", address)
    }
    for isUnknownName in [false, true] {
      names.request("a")
      names.fail("a", isUnknownName: isUnknownName)
    }
    #expect(names.results == ["a=10.0.0.1", "a=10.0.0.2", "a=10.0.0.2", "a=failed"])
  }

  @Test func runningLookupsAreBounded() {
    for number in 0..<500 { names.request("host\(number)") }
    names.wait()
    #expect(names.lookups.count == NameResolver.namesMax && names.results.count == 500)
  }
}
