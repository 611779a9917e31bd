// swift-tools-version: 6.2
import PackageDescription

/// Warnings are errors only in this project's CI, so that other compilers and platforms can build.
let isStrict = Context.environment["RAFTLOG_WARNINGS_AS_ERRORS"] == "1"

let settings: [SwiftSetting] =
  [
    .enableUpcomingFeature("ExistentialAny"),
    .enableUpcomingFeature("MemberImportVisibility"),
    .enableUpcomingFeature("InternalImportsByDefault"),
    .enableUpcomingFeature("NonisolatedNonsendingByDefault"),
    .enableExperimentalFeature("Lifetimes"),
    .strictMemorySafety(),
  ] + (isStrict ? [.treatAllWarnings(as: .error)] : [])

let cSettings: [CSetting] =
  [.enableWarning("all"), .enableWarning("extra")]
  + (isStrict ? [.treatAllWarnings(as: .error)] : [])

/// Test code is compiled without optimization, because its macros are slow to optimize.
let testSettings = settings + [.unsafeFlags(["-Onone"])]

typealias Dependency = Target.Dependency
let arguments = Dependency.product(name: "ArgumentParser", package: "swift-argument-parser")
let configuration = Dependency.product(name: "Configuration", package: "swift-configuration")
let lifecycle = Dependency.product(name: "ServiceLifecycle", package: "swift-service-lifecycle")
let logging = Dependency.product(name: "Logging", package: "swift-log")
let inMemoryLogging = Dependency.product(name: "InMemoryLogging", package: "swift-log")
let metrics = Dependency.product(name: "CoreMetrics", package: "swift-metrics")
let system = Dependency.product(name: "SystemPackage", package: "swift-system")
let tracing = Dependency.product(name: "Tracing", package: "swift-distributed-tracing")
let inMemoryTracing = Dependency.product(
  name: "InMemoryTracing", package: "swift-distributed-tracing")
let tls = Dependency.product(
  name: "NIOSSL", package: "swift-nio-ssl", condition: .when(traits: ["TLS"]))
func nioForTLS(_ name: String) -> Dependency {
  .product(name: name, package: "swift-nio", condition: .when(traits: ["TLS"]))
}
func forS3(_ name: String, in package: String) -> Dependency {
  .product(name: name, package: package, condition: .when(traits: ["S3"]))
}
func collections(_ name: String) -> Dependency {
  .product(name: name, package: "swift-collections")
}
func nio(_ name: String) -> Dependency { .product(name: name, package: "swift-nio") }

// A target is named after its folder. It may also import the dependencies of its dependencies.
func name(_ path: String) -> String { String(path.split(separator: "/").last!) }
func cModule(_ path: String) -> Target {
  .target(name: name(path), path: path, cSettings: cSettings)
}
func module(_ path: String, _ uses: Dependency...) -> Target {
  .target(name: name(path), dependencies: uses, path: path, swiftSettings: settings)
}
func program(_ path: String, _ uses: Dependency...) -> Target {
  .executableTarget(
    name: name(path), dependencies: uses, path: path, swiftSettings: settings)
}
func tests(_ module: String, _ uses: Dependency..., exclude: [String] = []) -> Target {
  .testTarget(
    name: "\(module)Tests", dependencies: [.target(name: module), "TestSupport"] + uses,
    path: "Tests/Unit/\(module)Tests", exclude: exclude, swiftSettings: testSettings)
}

let package = Package(
  name: "raftlog",
  platforms: [.macOS(.v26)],
  products: [
    .library(name: "LogStorage", targets: ["LogStorage"]),
    .library(name: "RaftLog", targets: ["RaftLog"]),
    .library(name: "RaftLogTesting", targets: ["RaftLogTesting"]),
    .library(name: "Raft", targets: ["Raft"]),
    .library(name: "LogRecovery", targets: ["LogRecovery"]),
    .executable(name: "raftlog", targets: ["RaftLogCLI"]),
    .executable(name: "walinspect", targets: ["walinspect"]),
  ],
  traits: [
    .trait(name: "TLS", description: "Supports TLS for peer and client connections."),
    .trait(name: "S3", description: "Supports archives in S3.", enabledTraits: ["TLS"]),
    .default(enabledTraits: ["TLS"]),
  ],
  dependencies: [
    .package(url: "https://github.com/apple/swift-system", from: "1.8.1"),
    .package(url: "https://github.com/apple/swift-argument-parser", from: "1.8.2"),
    .package(url: "https://github.com/apple/swift-log", from: "1.16.2"),
    .package(url: "https://github.com/apple/swift-nio", from: "2.101.2"),
    .package(url: "https://github.com/apple/swift-nio-ssl", from: "2.37.6"),
    .package(url: "https://github.com/apple/swift-collections", from: "1.6.0"),
    .package(url: "https://github.com/swift-server/swift-service-lifecycle", from: "2.13.0"),
    .package(url: "https://github.com/apple/swift-metrics", from: "2.13.0"),
    .package(url: "https://github.com/apple/swift-distributed-tracing", from: "1.7.3"),
    .package(url: "https://github.com/apple/swift-configuration", from: "1.4.0", traits: []),
    .package(url: "https://github.com/swift-server/async-http-client", from: "1.37.0"),
    .package(url: "https://github.com/apple/swift-crypto", "3.12.3"..<"5.0.0"),
  ],
  targets: [
    .systemLibrary(
      name: "CLogLZ4", path: "Sources/Storage/CLogLZ4", pkgConfig: "liblz4",
      providers: [.apt(["liblz4-dev"]), .brew(["lz4"])]),
    cModule("Sources/Storage/CLogCRC32C"),
    cModule("Sources/Storage/CLogPOSIX"),
    module("Sources/Storage/LogBuffers", "CLogCRC32C"),
    module("Sources/Storage/LogFormat", "LogBuffers", "CLogLZ4"),
    module("Sources/Storage/LogIO", "LogBuffers", "CLogPOSIX", system),
    module("Sources/Storage/LogRecovery", "LogFormat", "LogIO"),
    module(
      "Sources/Storage/LogStorage", "LogRecovery", collections("DequeModule"), logging, lifecycle),
    module(
      "Sources/Storage/LogArchive", "LogStorage", forS3("AsyncHTTPClient", in: "async-http-client"),
      forS3("Crypto", in: "swift-crypto")),

    module("Sources/Consensus/Raft", "LogFormat", collections("DequeModule")),
    module("Sources/Consensus/RaftNode", "Raft", "LogStorage"),
    module("Sources/Consensus/RaftRuntime", "RaftNode", "LogArchive", metrics),
    module(
      "Sources/Consensus/RaftTransport", "RaftRuntime", nio("NIOCore"), nio("NIOPosix"), tls,
      nioForTLS("NIOTLS"), nioForTLS("NIOEmbedded")),
    module("Sources/Consensus/RaftLog", "RaftRuntime", "RaftTransport", tracing),

    module("Sources/Server/RESPCodec", "LogBuffers"),
    module(
      "Sources/Server/RESPKeyspace", "RESPCodec", "LogFormat", collections("DequeModule"),
      collections("HashTreeCollections")),
    module("Sources/Server/RESPServer", "RESPKeyspace", "RaftLog"),

    module("Sources/Testing/SimulatedIO", "LogFormat", "LogIO", collections("HeapModule")),
    module("Sources/Testing/RaftLogTesting", "RaftLog", "SimulatedIO"),
    module("Sources/Tools/RaftLogToolSupport", "LogRecovery", arguments),

    cModule("Tests/Benchmarks/CLogProbe"),
    module("Sources/Tools/RaftClusterTools", "RaftLogToolSupport", "RaftTransport", "RESPCodec"),
    module("Sources/Tools/LogInspection", "RaftLogToolSupport", "RaftRuntime", "RESPKeyspace"),
    module("Tests/Simulation/RaftSimulation", "RaftNode", "SimulatedIO", "LogInspection"),
    module(
      "Tests/Simulation/RuntimeSimulation", "RaftSimulation", "RaftLogTesting", "RESPServer",
      nio("NIOEmbedded")),
    program("Sources/Tools/walinspect", "LogInspection"),
    program("Tests/Simulation/raftlog-sim", "RuntimeSimulation", "RaftClusterTools"),
    program(
      "Sources/Tools/RaftLogCLI", "RESPServer", "RaftClusterTools", "LogInspection", configuration,
      nio("NIOHTTP1")),
    program(
      "Tests/Benchmarks/logbench", "RESPServer", "RaftClusterTools", "RaftLogTesting",
      "CLogProbe", nio("NIOEmbedded")),

    .target(
      name: "TestSupport", dependencies: ["LogIO"], path: "Tests/Unit/TestSupport",
      swiftSettings: testSettings),
    tests("LogBuffers"),
    tests("LogFormat"),
    tests("LogIO"),
    tests("LogRecovery", "RaftSimulation"),
    tests("LogStorage", "RaftSimulation", inMemoryLogging, exclude: ["Golden"]),
    tests("Raft", "RaftSimulation", exclude: ["README.md", "Scenarios"]),
    tests("RaftNode", "RaftSimulation"),
    tests("RaftRuntime", "SimulatedIO"),
    tests("RaftTransport", "RaftLog", "RaftClusterTools", nio("NIOEmbedded"), inMemoryLogging),
    tests("RaftLog", "RaftLogTesting", "RaftClusterTools", inMemoryTracing),
    tests("RESPCodec"),
    tests("RESPKeyspace"),
    tests("RESPServer", "RaftLogTesting", "RaftClusterTools", nio("NIOEmbedded")),
    tests("RaftLogTesting"),
    tests("RaftSimulation"),
    tests("RuntimeSimulation", "RaftLogToolSupport"),
    tests("RaftLogToolSupport"),
  ]
)

// The fuzzers link only with libFuzzer, which provides `main`. Fuzz/run.sh enables them.
if Context.environment["RAFTLOG_FUZZ"] == "1" {
  func fuzzer(_ name: String, _ uses: Dependency...) -> Target {
    .executableTarget(
      name: name, dependencies: ["FuzzSupport"] + uses, path: "Fuzz/Sources/\(name)",
      swiftSettings: settings + [.unsafeFlags(["-parse-as-library"])])
  }
  package.targets += [
    .systemLibrary(name: "CLibFuzzer", path: "Fuzz/Sources/CLibFuzzer"),
    .target(
      name: "FuzzSupport", dependencies: ["CLibFuzzer", "RaftSimulation"],
      path: "Fuzz/Sources/FuzzSupport", swiftSettings: settings),
    fuzzer("FuzzBatch"), fuzzer("FuzzSegment"), fuzzer("FuzzManifest"), fuzzer("FuzzVote"),
    fuzzer("FuzzDirectory"), fuzzer("FuzzLog"), fuzzer("FuzzStep"), fuzzer("FuzzMessage"),
    fuzzer("FuzzInspect", "LogInspection"), fuzzer("FuzzCommands", "RESPKeyspace"),
  ]
}

// SwiftPM rebuilds a module only if one of its direct dependencies changes. After a change to the
// layout of a type, an incremental build would link stale code and crash. Make every indirect
// dependency on a target of this package a direct one. Targets are listed after their dependencies.
var localDependencies: [String: Set<String>] = [:]
for target in package.targets {
  var direct: Set<String> = []
  for dependency in target.dependencies {
    switch dependency {
    case .byNameItem(let name, _), .targetItem(let name, _): direct.insert(name)
    default: break
    }
  }
  let all = direct.union(direct.flatMap { localDependencies[$0] ?? [] })
  target.dependencies += all.subtracting(direct).sorted().map { .target(name: $0) }
  localDependencies[target.name] = all
}
