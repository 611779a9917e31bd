// Re-exports the types that appear in the public API, so that `import LogStorage` is sufficient.

@_exported public import LogRecovery
