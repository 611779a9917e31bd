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
func forTLS(_ name: String, in package: String) -> Dependency {
  .product(name: name, package: package, condition: .when(traits: ["TLS"]))
}
func forS3(_ name: String, in package: String) -> Dependency {
  .product(name: name, package: package, condition: .when(traits: ["S3"]))
}
func collections(_ name: String) -> Dependency {
  .product(name: name, package: "swift-collections")
}
func nio(_ name: String) -> Dependency { .product(name: name, package: "swift-nio") }

// A target is named after its folder, and lists exactly the modules that it imports.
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
func tests(_ name: String, _ uses: Dependency..., exclude: [String] = []) -> Target {
  .testTarget(
    name: name, dependencies: uses, path: "Tests/Unit/\(name)", exclude: exclude,
    swiftSettings: testSettings)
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
    module("Sources/Storage/LogFormat", "CLogLZ4", "LogBuffers"),
    module("Sources/Storage/LogIO", "CLogPOSIX", "LogBuffers", system),
    module("Sources/Storage/LogRecovery", "LogBuffers", "LogFormat", "LogIO", system),
    module(
      "Sources/Storage/LogStorage", "LogBuffers", "LogFormat", "LogIO", "LogRecovery",
      collections("DequeModule"), logging, lifecycle, system),
    module(
      "Sources/Storage/LogArchive", "LogBuffers", "LogFormat", "LogIO", "LogRecovery",
      forS3("AsyncHTTPClient", in: "async-http-client"), forS3("Crypto", in: "swift-crypto"),
      forS3("NIOCore", in: "swift-nio"), forS3("NIOHTTP1", in: "swift-nio"),
      forS3("NIOPosix", in: "swift-nio"), forS3("NIOSSL", in: "swift-nio-ssl")),

    module("Sources/Consensus/Raft", "LogFormat", collections("DequeModule")),
    module(
      "Sources/Consensus/RaftNode", "LogBuffers", "LogFormat", "LogIO", "LogRecovery", "LogStorage",
      "Raft", collections("DequeModule")),
    module(
      "Sources/Consensus/RaftRuntime", "LogArchive", "LogBuffers", "LogFormat", "LogIO",
      "LogRecovery", "LogStorage", "Raft", "RaftNode", metrics, collections("DequeModule"), logging),
    module(
      "Sources/Consensus/RaftTransport", "LogBuffers", "LogFormat", "LogIO", "LogStorage", "Raft",
      "RaftNode", "RaftRuntime", metrics, collections("DequeModule"), logging, nio("NIOCore"),
      forTLS("NIOEmbedded", in: "swift-nio"), nio("NIOPosix"),
      forTLS("NIOSSL", in: "swift-nio-ssl"), forTLS("NIOTLS", in: "swift-nio"), system),
    module(
      "Sources/Consensus/RaftLog", "LogArchive", "LogBuffers", "LogFormat", "LogIO", "LogRecovery",
      "LogStorage", "Raft", "RaftNode", "RaftRuntime", "RaftTransport", metrics,
      collections("DequeModule"), logging,
      nio("NIOCore"), lifecycle, system, tracing),

    module("Sources/Server/RESPCodec", "LogBuffers"),
    module(
      "Sources/Server/RESPKeyspace", "LogBuffers", "LogFormat", "RESPCodec",
      collections("DequeModule"), collections("HashTreeCollections")),
    module(
      "Sources/Server/RESPServer", "LogBuffers", "LogFormat", "RESPCodec", "RESPKeyspace", "Raft",
      "RaftLog", "RaftNode", "RaftTransport", metrics, collections("DequeModule"),
      collections("HashTreeCollections"), logging, nio("NIOCore"), nio("NIOPosix"), lifecycle),

    module(
      "Sources/Testing/SimulatedIO", "LogBuffers", "LogIO", collections("HeapModule"),
      system),
    module(
      "Sources/Testing/RaftLogTesting", "LogFormat", "LogStorage", "Raft", "RaftLog", "RaftNode",
      "SimulatedIO", logging),

    module(
      "Sources/Tools/RaftLogToolSupport", "LogBuffers", "LogFormat", "LogIO", "LogRecovery",
      arguments, system),
    module(
      "Sources/Tools/RaftClusterTools", "LogBuffers", "RESPCodec", "RaftLogToolSupport",
      "RaftRuntime", "RaftTransport", collections("DequeModule"), nio("NIOCore"), nio("NIOPosix"),
      system),
    module(
      "Sources/Tools/LogInspection", "LogArchive", "LogBuffers", "LogFormat", "LogIO",
      "LogRecovery", "LogStorage", "RESPKeyspace", "Raft", "RaftLogToolSupport", "RaftNode",
      "RaftRuntime", arguments, system),
    program("Sources/Tools/walinspect", "LogInspection"),
    cModule("Sources/Tools/CLogDispatchFix"),
    program(
      "Sources/Tools/RaftLogCLI", "CLogDispatchFix", "CLogPOSIX", "LogArchive", "LogBuffers",
      "LogFormat", "LogIO", "LogInspection", "LogRecovery", "LogStorage", "RESPCodec",
      "RESPKeyspace", "RESPServer", "Raft", "RaftClusterTools", "RaftLog", "RaftLogToolSupport",
      "RaftNode", "RaftTransport", arguments, configuration, metrics, logging, nio("NIOCore"),
      nio("NIOHTTP1"), nio("NIOPosix"), system),

    cModule("Tests/Simulation/CLogSeed"),
    module(
      "Tests/Simulation/SimulatedStorage", "LogArchive", "LogBuffers", "LogFormat", "LogIO",
      "SimulatedIO", system),
    module(
      "Tests/Simulation/RaftSimulation", "CLogSeed", "LogBuffers", "LogFormat", "LogIO",
      "LogInspection", "LogRecovery", "LogStorage", "Raft", "RaftLogToolSupport", "RaftNode",
      "SimulatedIO", "SimulatedStorage", arguments, system),
    module(
      "Tests/Simulation/RuntimeSimulation", "CLogSeed", "LogArchive", "LogBuffers", "LogFormat",
      "LogIO",
      "LogRecovery", "LogStorage", "RESPCodec", "RESPKeyspace", "RESPServer", "Raft", "RaftLog",
      "RaftLogTesting", "RaftNode", "RaftSimulation", "SimulatedIO", "SimulatedStorage", logging,
      nio("NIOCore"),
      nio("NIOEmbedded"), system),
    program(
      "Tests/Simulation/raftlog-sim", "CLogPOSIX", "CLogSeed", "LogBuffers", "LogFormat", "LogIO",
      "RESPCodec", "Raft", "RaftClusterTools", "RaftLog", "RaftLogToolSupport", "RaftSimulation",
      "RaftTransport", "RuntimeSimulation", "SimulatedIO", arguments, nio("NIOCore"), system),

    .target(
      name: "TestSupport", dependencies: ["LogBuffers"], path: "Tests/Unit/TestSupport",
      swiftSettings: testSettings),
    tests("LogBuffersTests", "CLogCRC32C", "LogBuffers", "TestSupport"),
    tests("LogFormatTests", "LogBuffers", "LogFormat", "TestSupport"),
    tests("LogIOTests", "LogBuffers", "LogIO", "TestSupport", system),
    tests(
      "LogRecoveryTests", "LogBuffers", "LogFormat", "LogIO", "LogRecovery", "LogStorage",
      "SimulatedIO", "SimulatedStorage", "TestSupport", system),
    tests(
      "LogStorageTests", "LogBuffers", "LogFormat", "LogIO", "LogRecovery", "LogStorage",
      "SimulatedIO", "SimulatedStorage", "TestSupport", inMemoryLogging, logging, lifecycle, system,
      exclude: ["Golden"]
    ),
    tests(
      "RaftTests", "LogFormat", "Raft", "RaftSimulation", "TestSupport", system,
      exclude: ["README.md", "Scenarios"]),
    tests(
      "RaftNodeTests", "LogBuffers", "LogFormat", "LogIO", "LogRecovery", "LogStorage", "Raft",
      "RaftNode", "RaftSimulation", "SimulatedIO", "TestSupport", system),
    tests(
      "RaftRuntimeTests", "LogBuffers", "LogFormat", "LogIO", "LogStorage", "Raft", "RaftNode",
      "RaftRuntime", "SimulatedIO", metrics),
    tests(
      "RaftTransportTests", "LogBuffers", "LogFormat", "LogIO", "LogRecovery", "LogStorage", "Raft",
      "RaftClusterTools", "RaftLog", "RaftNode", "RaftRuntime", "RaftTransport", "TestSupport",
      inMemoryLogging, logging, nio("NIOCore"), nio("NIOEmbedded"), nio("NIOPosix"), lifecycle),
    tests(
      "RaftLogTests", "LogArchive", "LogBuffers", "LogFormat", "LogIO", "LogRecovery", "LogStorage",
      "RaftClusterTools", "RaftLog", "RaftLogTesting", "RaftNode", "RaftRuntime", "SimulatedIO",
      "SimulatedStorage", "TestSupport",
      metrics, inMemoryTracing, logging, nio("NIOCore"), nio("NIOPosix"), lifecycle, tracing,
      exclude: ["Golden"]),
    tests("RESPCodecTests", "LogBuffers", "RESPCodec"),
    tests(
      "RESPKeyspaceTests", "LogBuffers", "LogFormat", "RESPCodec", "RESPKeyspace", "TestSupport"),
    tests(
      "RESPServerTests", "LogBuffers", "LogFormat", "LogIO", "LogStorage", "RESPKeyspace",
      "RESPServer", "Raft", "RaftClusterTools", "RaftLog", "RaftLogTesting", "RaftNode",
      "RaftTransport", "SimulatedIO", "TestSupport", logging, nio("NIOCore"), nio("NIOEmbedded"),
      nio("NIOPosix"), system),
    tests(
      "RaftLogTestingTests", "LogArchive", "LogBuffers", "LogFormat", "LogIO", "LogRecovery",
      "LogStorage", "Raft",
      "RaftLog", "RaftLogTesting", "RaftNode", "RaftRuntime", "SimulatedIO", "SimulatedStorage"),
    tests(
      "RaftSimulationTests", "LogBuffers", "LogFormat", "LogIO", "LogRecovery", "LogStorage",
      "RaftNode", "RaftSimulation", "SimulatedIO", "TestSupport", arguments),
    tests("RuntimeSimulationTests", "RaftLogToolSupport", "RaftSimulation", "RuntimeSimulation"),
    tests("RaftLogToolSupportTests", "LogBuffers", "LogFormat", "RaftLogToolSupport"),
  ]
)

// Tests/build.sh leaves out what a command does not need.
let omitted = Context.environment["RAFTLOG_OMIT"]
if omitted != "benchmarks" {
  package.targets += [
    cModule("Tests/Benchmarks/CLogProbe"),
    program(
      "Tests/Benchmarks/logbench", "CLogPOSIX", "CLogProbe", "LogBuffers", "LogFormat", "LogIO",
      "LogRecovery", "LogStorage", "RESPCodec", "RESPServer", "Raft", "RaftClusterTools", "RaftLog",
      "RaftLogTesting", "RaftLogToolSupport", "RaftTransport", arguments, logging, nio("NIOCore"),
      nio("NIOEmbedded"), nio("NIOPosix"), system),
  ]
}

// A trait is a compiler flag of every module, so switching it recompiles the whole package. Omitting
// TLS here affects only the transport, and lets the demo share the other modules with the tests.
let transport = package.targets.first { $0.name == "RaftTransport" }!
if omitted == "TLS" {
  transport.dependencies.removeAll {
    if case .productItem(_, _, _, let condition) = $0 { condition != nil } else { false }
  }
} else {
  transport.swiftSettings = settings + [.define("HAS_TLS", .when(traits: ["TLS"]))]
}

// The fuzzers link only with libFuzzer, which provides `main`. Fuzz/run.sh enables them.
if Context.environment["RAFTLOG_FUZZ"] == "1" {
  func fuzzer(_ name: String, _ uses: Dependency...) -> Target {
    .executableTarget(
      name: name, dependencies: uses, path: "Fuzz/Sources/\(name)",
      swiftSettings: settings + [.unsafeFlags(["-parse-as-library"])])
  }
  package.targets += [
    .systemLibrary(name: "CLibFuzzer", path: "Fuzz/Sources/CLibFuzzer"),
    module(
      "Fuzz/Sources/FuzzSupport", "CLibFuzzer", "LogBuffers", "LogFormat", "LogIO", "LogRecovery",
      "LogStorage", "RaftSimulation", "SimulatedIO"),
    fuzzer("FuzzBatch", "FuzzSupport", "LogBuffers", "LogFormat"),
    fuzzer(
      "FuzzSegment", "FuzzSupport", "LogBuffers", "LogFormat", "LogIO", "LogRecovery", "LogStorage",
      "SimulatedIO"),
    fuzzer("FuzzManifest", "FuzzSupport", "LogBuffers", "LogFormat", "LogRecovery", "SimulatedIO"),
    fuzzer(
      "FuzzVote", "FuzzSupport", "LogBuffers", "LogFormat", "LogRecovery", "LogStorage",
      "SimulatedIO"),
    fuzzer("FuzzDirectory", "FuzzSupport", "LogFormat", "LogRecovery", "SimulatedIO"),
    fuzzer(
      "FuzzLog", "FuzzSupport", "LogBuffers", "LogFormat", "LogRecovery", "LogStorage",
      "RaftSimulation", "SimulatedIO"),
    fuzzer("FuzzStep", "FuzzSupport", "LogFormat", "Raft", "RaftSimulation"),
    fuzzer("FuzzMessage", "FuzzSupport", "LogBuffers", "LogFormat", "Raft", "RaftNode"),
    fuzzer(
      "FuzzInspect", "FuzzSupport", "LogBuffers", "LogFormat", "LogIO", "LogInspection",
      "SimulatedIO"),
    fuzzer("FuzzCommands", "FuzzSupport", "LogBuffers", "LogFormat", "RESPCodec", "RESPKeyspace"),
  ]
}

// A workaround: SwiftPM rebuilds a module only if one of its direct dependencies changes. After a
// change to the layout of a type, an incremental build would link stale code and crash. Make every
// indirect dependency on a target of this package a direct one. Targets follow their dependencies.
var localDependencies: [String: Set<String>] = [:]
for target in package.targets {
  var direct: Set<String> = []
  for case .byNameItem(let name, _) in target.dependencies { direct.insert(name) }
  let all = direct.union(direct.flatMap { localDependencies[$0] ?? [] })
  target.dependencies += all.subtracting(direct).sorted().map { .target(name: $0) }
  localDependencies[target.name] = all
}
