import Foundation
import GRDB
import RaftLog

/// A job that is waiting to be run.
public struct Job: Decodable, FetchableRecord, Sendable {
  public let id: Int64
  public let task: String
  /// The column exists since version 2.
  public let retries: Int?
}

/// A job queue in SQLite. The output of each command is the ID of its job.
public struct Jobs: PersistentStateMachine {
  public enum Command: Codable, Sendable {
    case add(task: String)
    case finish(id: Int64)
    case retry(id: Int64)  // Since version 2.
  }

  public let pool: DatabasePool

  /// Opens the database in a directory, or creates it with the schema of version 1.
  public init(directory: String) throws {
    try FileManager.default.createDirectory(atPath: directory, withIntermediateDirectories: true)
    pool = try DatabasePool(path: "\(directory)/jobs.sqlite")
    try pool.write { db in
      try db.execute(
        sql: """
          CREATE TABLE IF NOT EXISTS checkpoint (id INTEGER PRIMARY KEY, value BLOB NOT NULL);
          CREATE TABLE IF NOT EXISTS job (
            id INTEGER PRIMARY KEY, task TEXT NOT NULL, completions INTEGER NOT NULL DEFAULT 0);
          CREATE INDEX IF NOT EXISTS waiting ON job (id) WHERE completions = 0;
          """)
    }
  }

  // MARK: Queries

  /// Returns the oldest job that has not been finished.
  public func nextJob() async throws -> Job? {
    try await pool.read { db in
      try Job.fetchOne(db, sql: "SELECT * FROM job WHERE completions = 0 ORDER BY id LIMIT 1")
    }
  }

  /// Returns the number of jobs that have not been finished.
  public func waitingCount() async throws -> Int {
    try await pool.read { db in try Table("job").filter(sql: "completions = 0").fetchCount(db) }
  }

  // MARK: Commands

  public func apply(_ batch: CommandBatch<Command, Int64>) async throws -> [Int64] {
    try await pool.write { db in
      let outputs = try batch.map { try execute($0.command, in: db) }
      try save(batch.checkpoint(outputs), in: db)
      return outputs
    }
  }

  private func save(_ checkpoint: Checkpoint, in db: Database) throws {
    for row in try checkpoint.rows(replacing: firstRow(in: db)) {
      try db.execute(literal: "REPLACE INTO checkpoint VALUES (\(row.id), \(Data(row.value)))")
    }
  }

  private func firstRow(in db: Database) throws -> Data? {
    try Data.fetchOne(db, sql: "SELECT value FROM checkpoint WHERE id = 0")
  }

  public func lastCheckpoint() async throws -> Checkpoint? {
    try await pool.read { db in
      let rows = try Row.fetchAll(db, sql: "SELECT id, value FROM checkpoint")
      return Checkpoint(rows: rows.map { Checkpoint.Row(id: $0["id"], value: $0["value"] as Data) })
    }
  }

  public func hasData() async throws -> Bool {
    try await pool.read { db in try !Table("job").all().isEmpty(db) }
  }

  private func execute(_ command: Command, in db: Database) throws -> Int64 {
    switch command {
    case .add(let task):
      try db.execute(literal: "INSERT INTO job (task) VALUES (\(task))")
      return db.lastInsertedRowID
    case .finish(let id):
      try db.execute(literal: "UPDATE job SET completions = completions + 1 WHERE id = \(id)")
      return id
    case .retry(let id):
      try db.execute(
        literal: "UPDATE job SET completions = 0, retries = retries + 1 WHERE id = \(id)")
      return id
    }
  }

  // MARK: Versions

  /// With `JOBS_VERSION=1`, the cluster stays on the old schema, so that it can still go back.
  public static let supportedVersion =
    ProcessInfo.processInfo.environment["JOBS_VERSION"] == "1" ? 1 : 2

  public static func requiredVersion(for command: Command) -> Int {
    if case .retry = command { 2 } else { 1 }
  }

  public func migrate(to version: Int, checkpoint: Checkpoint) async throws {
    var migrator = DatabaseMigrator()
    migrator.registerMigration("replicated-v\(version)") { db in
      if version == 2 {
        try db.alter(table: "job") { $0.add(column: "retries", .integer).notNull().defaults(to: 0) }
      }
      try save(checkpoint, in: db)
    }
    try migrator.migrate(pool)
  }

  // MARK: Comparison

  public func digest() throws -> StateDigest {
    let frozen = try pool.makeSnapshot()  // Begins a read transaction.
    return { hasher in
      try frozen.read { db in
        let rows = try Row.fetchCursor(db, sql: "SELECT * FROM job ORDER BY id")
        while let row = try rows.next() {
          for value in row.databaseValues {
            try hasher.combine(value.isNull)
            switch value.storage {
            case .null: break
            case .int64(let number): try hasher.combine(number)
            case .double(let number): try hasher.combine(number)
            case .string(let text): try hasher.combine(text)
            case .blob(let data): try hasher.combine(bytes: data)
            }
          }
        }
      }
    }
  }

  // MARK: Snapshots

  public func snapshot() throws -> StateCapture {
    let frozen = try pool.makeSnapshot()  // Begins a read transaction.
    // That opened the file again by its path, so check that it is still the one that is written.
    guard try frozen.read(firstRow) == pool.writeWithoutTransaction(firstRow) else {
      throw DatabaseError(message: "the database file was replaced; restart the node")
    }
    return { writer in
      try withTemporaryFile("outgoing") { path in
        try frozen.backup(to: DatabaseQueue(path: path))
        let result = try frozen.read { try String.fetchOne($0, sql: "PRAGMA integrity_check") }
        guard result == "ok" else { throw DatabaseError(message: result) }
        try writer.write(contentsOfFile: path)
      }
    }
  }

  public func restore(from reader: inout StateReader) throws {
    try withTemporaryFile("incoming") { path in
      try reader.copyRemaining(toFile: path)
      try DatabaseQueue(path: path).backup(to: pool)  // Replaces the database in one transaction.
    }
  }

  /// Provides a path in an empty directory, so that SQLite never finds a journal that a crash left.
  private func withTemporaryFile(_ name: String, _ body: (String) throws -> Void) throws {
    let directory = "\(pool.path).\(name)"
    try? FileManager.default.removeItem(atPath: directory)
    try FileManager.default.createDirectory(atPath: directory, withIntermediateDirectories: false)
    defer { try? FileManager.default.removeItem(atPath: directory) }
    try body("\(directory)/copy.sqlite")
  }
}
