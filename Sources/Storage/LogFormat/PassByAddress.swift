/// A stored property that makes the compiler pass the enclosing struct by address.
///
/// The compiler normally tracks each field of a struct separately and copies the fields between
/// calls, which is slow to compile and to run for a struct with about a hundred of them. An
/// existential can only be handled in memory (it is "address-only"), and so can any struct that
/// contains one. This halves the compile time of `LogStorage` and `Raft`.
package struct PassByAddress: Sendable {
  private let existential: any Sendable = ()

  package init() {}
}
