/// A short computation that reads files, as one step of a disk job. It must not write.
package protocol DiskTask: AnyObject, Sendable {
  func run(in directory: any StorageDirectory) throws(StorageError)
}

/// Wraps a task so that steps can be compared.
package struct AnyDiskTask: Hashable, Sendable {
  let task: any DiskTask

  package init(_ task: any DiskTask) { self.task = task }

  package static func == (a: AnyDiskTask, b: AnyDiskTask) -> Bool { a.task === b.task }
  package func hash(into hasher: inout Hasher) { hasher.combine(ObjectIdentifier(task)) }
}
