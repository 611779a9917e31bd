// Re-exports the types that appear in the public API, so that `import LogRecovery` is sufficient.

@_exported public import LogFormat
@_exported public import LogIO
