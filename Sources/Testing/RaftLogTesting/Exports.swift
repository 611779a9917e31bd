// Re-exports `RaftLog`, so that `import RaftLogTesting` is sufficient.

@_exported public import RaftLog
