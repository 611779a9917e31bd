// Re-exports `Bytes`, the payload type of `Entry`.

@_exported public import LogBuffers
