// `import RaftLog` is the only import that an application needs.

@_exported public import RaftRuntime
