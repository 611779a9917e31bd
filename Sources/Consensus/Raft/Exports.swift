// Re-exports the types that appear in the public API, so that `import Raft` is sufficient.

@_exported public import LogFormat
