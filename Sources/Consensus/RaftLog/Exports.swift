// Re-exports the types that appear in the public API, so that `import RaftLog` is sufficient.
//
// `Raft` is exported selectively, because names such as `Event`, `Message` and `Configuration`
// would be ambiguous with those of other libraries.

@_exported public import LogArchive
@_exported public import LogStorage
@_exported public import RaftNode
@_exported public import RaftRuntime
@_exported public import RaftTransport

@_exported public import struct Raft.ConfigurationEntry
@_exported public import enum Raft.HaltReason
@_exported public import struct Raft.Member
@_exported public import enum Raft.MemberChange
@_exported public import enum Raft.MembershipChange
@_exported public import struct Raft.RaftOptions
@_exported public import struct Raft.RaftOptionsError
@_exported public import enum Raft.RoleKind
@_exported public import struct Raft.Status
@_exported public import enum Raft.Suffrage
