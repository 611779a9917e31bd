// swift-tools-version: 6.2
import PackageDescription

let package = Package(
  name: "Example",
  platforms: [.macOS(.v26)],
  dependencies: [
    .package(name: "raftlog", path: "../.."),
    .package(url: "https://github.com/apple/swift-log", from: "1.16.2"),
    .package(url: "https://github.com/swift-server/swift-service-lifecycle", from: "2.13.0"),
  ],
  targets: [
    .target(name: "Accounts", dependencies: [.product(name: "RaftLog", package: "raftlog")]),
    .executableTarget(
      name: "Example",
      dependencies: [
        "Accounts", .product(name: "RaftLog", package: "raftlog"),
        .product(name: "Logging", package: "swift-log"),
        .product(name: "ServiceLifecycle", package: "swift-service-lifecycle"),
      ]),
    .testTarget(
      name: "AccountsTests",
      dependencies: [
        "Accounts", .product(name: "RaftLogTesting", package: "raftlog"),
      ]),
  ]
)
