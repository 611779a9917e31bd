import LogArchive
import LogFormat
import RaftLog
import SimulatedIO

/// The calls that the commands `backup`, `verify` and `restore` make.
struct BackupTools {
  let archive: Archive

  func backUp(_ disk: SimulatedDisk, retention: Duration?, sleep: @escaping (Duration) -> Void)
    throws -> Backup
  {
    let job = BackupJob(disk, to: archive, retention: retention)
    (job.sleep, job.clock) = (sleep, { .max })
    return try job.run()
  }

  func verify() throws -> [ArchiveCatalog] {
    try archive.catalogs().filter { !$0.isAbandoned }.map {
      var catalog = $0
      _ = try archive.verify(&catalog)
      return catalog
    }
  }

  func run(_ restore: Restore) throws -> SimulatedDisk {
    var disk = SimulatedDisk()
    _ = try restore.run(seed: restore.index) { write in
      disk = SimulatedDisk()
      return try write(disk)
    }
    return disk
  }

  func index(at time: LogTime, in catalog: ArchiveCatalog) throws -> LogIndex {
    try archive.index(at: time, in: catalog)
  }

  func abandon(_ history: ArchiveHistory) throws { try archive.abandon(history) }
}
