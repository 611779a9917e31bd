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

/// Tests are never optimized, only what they call: with its macros their code takes long enough to compile.
let testSettings = settings + [.unsafeFlags(["-Onone"])]

let systemPackage = Target.Dependency.product(name: "SystemPackage", package: "swift-system")
let argumentParser = Target.Dependency.product(
  name: "ArgumentParser", package: "swift-argument-parser")
let nio = [
  Target.Dependency.product(name: "NIOCore", package: "swift-nio"),
  .product(name: "NIOPosix", package: "swift-nio"),
]
let metrics = Target.Dependency.product(name: "CoreMetrics", package: "swift-metrics")
let deques = Target.Dependency.product(name: "DequeModule", package: "swift-collections")
let logging = Target.Dependency.product(name: "Logging", package: "swift-log")

let package = Package(
  name: "raftlog",
  platforms: [.macOS(.v26)],
  products: [
    .library(name: "LogStorage", targets: ["LogStorage"]),
    .library(name: "Recovery", targets: ["Recovery"]),
    .library(name: "StorageIO", targets: ["StorageIO"]),
    .library(name: "LogFormat", targets: ["LogFormat"]),
    .library(name: "ByteBuffers", targets: ["ByteBuffers"]),
    .library(name: "Raft", targets: ["Raft"]),
    .library(name: "RaftNode", targets: ["RaftNode"]),
    .library(name: "RaftLog", targets: ["RaftLog"]),
    .library(name: "RaftTransport", targets: ["RaftTransport"]),
    .library(name: "RESP", targets: ["RESP"]),
    .library(name: "Sessions", targets: ["Sessions"]),
    .library(name: "KeyValue", targets: ["KeyValue"]),
    .library(name: "RESPServer", targets: ["RESPServer"]),
    .library(name: "RaftLogTesting", targets: ["RaftLogTesting"]),
    .library(name: "Simulation", targets: ["Simulation"]),
    .library(name: "LogInspection", targets: ["LogInspection"]),
    .executable(name: "raftlog", targets: ["RaftLogCLI"]),
    .executable(name: "walinspect", targets: ["walinspect"]),
    .executable(name: "logbench", targets: ["logbench"]),
    .executable(name: "raftlog-sim", targets: ["raftlog-sim"]),
    .executable(name: "raftlog-clients", targets: ["raftlog-clients"]),
  ],
  traits: [
    .trait(name: "TLS", description: "Encrypts what nodes say to each other and to clients."),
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
    .package(url: "https://github.com/apple/swift-configuration", from: "1.4.0", traits: []),
  ],
  targets: [
    // The C below: a codec, a checksum, and the system calls that Swift's Glibc overlay hides.
    .systemLibrary(
      name: "CLZ4", pkgConfig: "liblz4", providers: [.apt(["liblz4-dev"]), .brew(["lz4"])]),
    .target(name: "CCRC32C", cSettings: cSettings),
    .target(name: "CPOSIX", cSettings: cSettings),
    .target(name: "CProbe", cSettings: cSettings),

    // The log, bottom to top: an arrow never points up.
    .target(name: "ByteBuffers", dependencies: ["CCRC32C"], swiftSettings: settings),
    .target(
      name: "LogFormat", dependencies: ["ByteBuffers", "CLZ4"], swiftSettings: settings),
    .target(
      name: "StorageIO", dependencies: ["ByteBuffers", "CPOSIX", systemPackage],
      swiftSettings: settings),
    .target(
      name: "Recovery", dependencies: ["ByteBuffers", "LogFormat", "StorageIO"],
      swiftSettings: settings),
    .target(
      name: "LogStorage",
      dependencies: [
        "ByteBuffers", "CPOSIX", "LogFormat", "StorageIO", "Recovery", logging, deques,
      ],
      swiftSettings: settings),
    .target(name: "Raft", dependencies: ["LogFormat", deques], swiftSettings: settings),
    .target(
      name: "RaftNode",
      dependencies: [
        "ByteBuffers", "LogFormat", "StorageIO", "Recovery", "LogStorage", "Raft", deques,
      ],
      swiftSettings: settings),

    // A node with threads and sockets, as a program holds on to it.
    .target(
      name: "RaftLog",
      dependencies: [
        "ByteBuffers", "LogFormat", "StorageIO", "Recovery", "LogStorage", "Raft", "RaftNode",
        "Sessions", logging, metrics, deques,
        .product(name: "ServiceLifecycle", package: "swift-service-lifecycle"),
      ],
      swiftSettings: settings),
    .target(
      name: "Sockets",
      dependencies: [
        systemPackage,
        .product(name: "NIOSSL", package: "swift-nio-ssl", condition: .when(traits: ["TLS"])),
      ] + nio,
      swiftSettings: settings),
    .target(
      name: "RaftTransport",
      dependencies: [
        "Sockets",
        "ByteBuffers", "LogFormat", "StorageIO", "LogStorage", "Raft", "RaftNode", "RaftLog",
        systemPackage, logging,
      ] + nio,
      swiftSettings: settings),
    .target(
      name: "Simulation",
      dependencies: [
        "ByteBuffers", "LogFormat", "StorageIO", "Recovery", "LogStorage", "Raft", "RaftNode",
        systemPackage,
      ],
      swiftSettings: settings),

    .target(
      name: "RaftLogTesting",
      dependencies: [
        "ByteBuffers", "LogFormat", "LogStorage", "StorageIO", "Raft", "RaftNode", "RaftLog",
        "Simulation",
        logging,
      ],
      swiftSettings: settings),

    // Requests that are carried out once, however often they are sent.
    .target(
      name: "Sessions",
      dependencies: [
        "ByteBuffers", "LogFormat",
        .product(name: "HashTreeCollections", package: "swift-collections"),
      ],
      swiftSettings: settings),

    // What a node says to clients of Redis, and what their commands do.
    .target(name: "RESP", dependencies: ["ByteBuffers"], swiftSettings: settings),
    .target(
      name: "KeyValue",
      dependencies: [
        "ByteBuffers", "LogFormat", "RESP", "Sessions", deques,
        .product(name: "HashTreeCollections", package: "swift-collections"),
      ],
      swiftSettings: settings),

    .target(
      name: "RESPServer",
      dependencies: [
        "Sockets",
        "ByteBuffers", "LogFormat", "Raft", "RaftLog", "RaftTransport", "RESP", "KeyValue", logging,
        deques,
        .product(name: "ServiceLifecycle", package: "swift-service-lifecycle"),
      ] + nio,
      swiftSettings: settings),

    .target(
      name: "RESPClient",
      dependencies: [
        "ByteBuffers", "RESP", "Sockets", deques,
      ] + nio,
      swiftSettings: settings),

    // The programs, and what they have in common.
    .target(
      name: "LocalGroup",
      dependencies: ["ProgramSupport", "RESP", "RESPClient", systemPackage] + nio,
      swiftSettings: settings),
    .target(
      name: "ProgramSupport",
      dependencies: [
        "ByteBuffers", "LogFormat", "StorageIO", "Recovery", systemPackage, argumentParser,
      ],
      swiftSettings: settings),
    .target(
      name: "Monitoring",
      dependencies: [
        "LogFormat", "Raft", "RaftNode", "RaftLog", "RaftTransport", "ProgramSupport", "Sockets",
        logging,
        metrics,
        .product(name: "NIOHTTP1", package: "swift-nio"),
      ] + nio,
      swiftSettings: settings),
    .executableTarget(
      name: "RaftLogCLI",
      dependencies: [
        "ByteBuffers", "LogFormat", "StorageIO", "Recovery", "LogStorage", "ProgramSupport",
        "Raft", "RaftLog", "RaftTransport", "RESPServer", "Monitoring", "RESP", "RESPClient",
        "LocalGroup", "LogInspection", "Sockets", "CPOSIX", argumentParser,
        logging,
        systemPackage, .product(name: "Configuration", package: "swift-configuration"),
      ] + nio,
      swiftSettings: settings),
    .target(
      name: "LogInspection",
      dependencies: [
        "ByteBuffers", "LogFormat", "StorageIO", "Recovery", "ProgramSupport", systemPackage,
        argumentParser,
      ],
      swiftSettings: settings),
    .executableTarget(
      name: "walinspect", dependencies: ["LogInspection"], swiftSettings: settings),
    .executableTarget(
      name: "logbench",
      dependencies: [
        "ByteBuffers", "LogFormat", "StorageIO", "Recovery", "LogStorage", "Raft", "RaftNode",
        "RaftLog", "RaftLogTesting", "RaftTransport", "RESPServer", "LocalGroup", "ProgramSupport",
        "CPOSIX", "CProbe",
        systemPackage, argumentParser, logging, .product(name: "NIOEmbedded", package: "swift-nio"),
      ] + nio,
      swiftSettings: settings),
    .executableTarget(
      name: "raftlog-sim",
      dependencies: [
        "Simulation", "ProgramSupport", "Raft", "LogFormat", "StorageIO", "ByteBuffers", "CPOSIX",
        systemPackage, argumentParser,
      ],
      swiftSettings: settings),
    .executableTarget(
      name: "raftlog-clients",
      dependencies: [
        "Simulation", "ProgramSupport", "RaftLog", "RESP", "RESPClient", argumentParser,
        .product(name: "NIOCore", package: "swift-nio"),
      ],
      swiftSettings: settings),

    // The tests, a target a module, and what they share.
    .target(
      name: "TestSupport", dependencies: ["ByteBuffers", "StorageIO"], path: "Tests/TestSupport",
      swiftSettings: testSettings),
    .testTarget(
      name: "ByteBuffersTests", dependencies: ["ByteBuffers", "CCRC32C", "TestSupport"],
      swiftSettings: testSettings),
    .testTarget(
      name: "LogFormatTests", dependencies: ["LogFormat", "ByteBuffers", "TestSupport"],
      swiftSettings: testSettings),
    .testTarget(
      name: "StorageIOTests",
      dependencies: ["StorageIO", "ByteBuffers", "TestSupport", systemPackage],
      swiftSettings: testSettings),
    .testTarget(
      name: "RaftTests",
      dependencies: ["Raft", "LogFormat", "Simulation", "TestSupport", systemPackage],
      exclude: ["Scenarios"],
      swiftSettings: testSettings),
    .testTarget(
      name: "RaftNodeTests",
      dependencies: [
        "RaftNode", "Raft", "LogFormat", "LogStorage", "Recovery", "StorageIO", "ByteBuffers",
        "Simulation", "TestSupport", systemPackage,
      ],
      swiftSettings: testSettings),
    .testTarget(
      name: "RaftLogTests",
      dependencies: [
        "RaftLog", "RaftNode", "Raft", "LogStorage", "LogFormat", "ByteBuffers", "Simulation",
        "StorageIO", metrics,
      ],
      swiftSettings: testSettings),
    .testTarget(
      name: "RaftLogTestingTests",
      dependencies: [
        "RaftLogTesting", "RaftLog", "RaftNode", "Raft", "LogStorage", "LogFormat", "ByteBuffers",
      ],
      swiftSettings: testSettings),
    .testTarget(
      name: "RaftTransportTests",
      dependencies: [
        "RaftTransport", "RaftLog", "RaftNode", "Raft", "LogFormat", "LogStorage", "Recovery",
        "StorageIO",
        "ByteBuffers", "LocalGroup",
        "TestSupport", logging, .product(name: "NIOEmbedded", package: "swift-nio"),
        .product(name: "ServiceLifecycle", package: "swift-service-lifecycle"),
      ] + nio,
      swiftSettings: testSettings),
    .testTarget(
      name: "RecoveryTests",
      dependencies: [
        "Recovery", "StorageIO", "LogFormat", "ByteBuffers", "LogStorage", "Simulation",
        "TestSupport", systemPackage,
      ],
      swiftSettings: testSettings),
    .testTarget(
      name: "LogStorageTests",
      dependencies: [
        "LogStorage", "Recovery", "StorageIO", "LogFormat", "ByteBuffers", "Simulation",
        "TestSupport", systemPackage,
      ],
      exclude: ["Golden"],
      swiftSettings: testSettings),
    .testTarget(
      name: "RESPTests", dependencies: ["RESP", "ByteBuffers"], swiftSettings: testSettings),
    .testTarget(
      name: "KeyValueTests",
      dependencies: ["KeyValue", "RESP", "Sessions", "LogFormat", "ByteBuffers", "TestSupport"],
      swiftSettings: testSettings),
    .testTarget(
      name: "RESPServerTests",
      dependencies: [
        "RESPServer", "KeyValue", "Raft", "RaftLog", "RaftLogTesting", "RaftTransport", "LogFormat",
        "ByteBuffers", "TestSupport", logging,
        .product(name: "NIOEmbedded", package: "swift-nio"),
      ] + nio,
      swiftSettings: testSettings),
    .testTarget(
      name: "ProgramSupportTests", dependencies: ["ProgramSupport", "ByteBuffers", "LogFormat"],
      swiftSettings: testSettings),
    .testTarget(
      name: "SimulationTests",
      dependencies: [
        "Simulation", "LogStorage", "Recovery", "StorageIO", "LogFormat", "ByteBuffers",
        "TestSupport", systemPackage,
      ],
      swiftSettings: testSettings),
  ]
)
