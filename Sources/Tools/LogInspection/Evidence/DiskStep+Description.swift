import LogBuffers
import LogIO
import RaftLogToolSupport

extension DiskStep {
  /// A description of the step for the operator who reviews a repair plan.
  var summary: String {
    switch self {
    case .create(let name, let zeros):
      zeros == 0
        ? "create empty file \(name)" : "create \(name) with \(TextFormat.bytes(zeros)) of zeros"
    case .write(let name, let bytes, let offset, _):
      "write \(TextFormat.count(bytes.count, "byte", "bytes")) to \(name) at byte \(offset)"
    case .sync(let name): "sync \(name)"
    case .truncate(let name, let size):
      "truncate \(name) to \(TextFormat.count(size, "byte", "bytes"))"
    case .rename(let from, let to): "rename \(from) to \(to)"
    case .remove(let name): "remove \(name)"
    case .makeDirectory(let name): "create directory \(name) if it does not exist"
    case .syncDirectory(let name): name.map { "sync directory \($0)" } ?? "sync the log directory"
    case .copy(let from, let offset, let to):
      offset == 0 ? "copy \(from) to \(to)" : "copy \(from), starting at byte \(offset), to \(to)"
    case .close(let name): "close \(name)"
    case .perform: "read files"
    }
  }

  /// The name of the operation in JSON output.
  var operationName: String {
    switch self {
    case .create: "create"
    case .write: "write"
    case .sync: "sync"
    case .truncate: "truncate"
    case .rename: "rename"
    case .remove: "remove"
    case .makeDirectory: "makeDirectory"
    case .syncDirectory: "syncDirectory"
    case .copy: "copy"
    case .close: "close"
    case .perform: "read"
    }
  }
}
