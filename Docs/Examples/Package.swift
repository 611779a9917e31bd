// swift-tools-version: 6.2
import PackageDescription

let logStorage = Target.Dependency.product(name: "LogStorage", package: "raftlog")
let raftLog = Target.Dependency.product(name: "RaftLog", package: "raftlog")
let testing = Target.Dependency.product(name: "RaftLogTesting", package: "raftlog")
let arguments = Target.Dependency.product(name: "ArgumentParser", package: "swift-argument-parser")
let grdb = Target.Dependency.product(name: "GRDB", package: "GRDB.swift")
let lifecycle = Target.Dependency.product(
  name: "ServiceLifecycle", package: "swift-service-lifecycle")
let logging = Target.Dependency.product(name: "Logging", package: "swift-log")
let nio = Target.Dependency.product(name: "NIOPosix", package: "swift-nio")

let package = Package(
  name: "Examples",
  platforms: [.macOS(.v26)],
  dependencies: [
    .package(name: "raftlog", path: "../.."),
    .package(url: "https://github.com/apple/swift-argument-parser", from: "1.8.2"),
    .package(url: "https://github.com/apple/swift-log", from: "1.16.2"),
    .package(url: "https://github.com/apple/swift-nio", from: "2.101.2"),
    .package(url: "https://github.com/groue/GRDB.swift", from: "7.10.0"),
    .package(url: "https://github.com/swift-server/swift-service-lifecycle", from: "2.13.0"),
  ],
  targets: [
    .executableTarget(name: "Ledger", dependencies: [logStorage, arguments]),
    .executableTarget(
      name: "Feed", dependencies: ["ExampleSupport", raftLog, arguments, lifecycle]),
    .executableTarget(
      name: "JobQueue", dependencies: ["JobStore", "ExampleSupport", raftLog, arguments, lifecycle]),
    .executableTarget(
      name: "Shards", dependencies: ["ExampleSupport", raftLog, arguments, lifecycle]),
    .target(name: "JobStore", dependencies: [raftLog, grdb]),
    .target(name: "ExampleSupport", dependencies: [raftLog, arguments, lifecycle]),
    .testTarget(
      name: "ExamplesTests", dependencies: ["JobStore", raftLog, testing, grdb, logging, nio]),
  ]
)
