// Re-exports the types that appear in the public API, so that `import RaftLogTesting` is sufficient.

@_exported public import RaftLog
