/// A stored property that makes the compiler pass the enclosing struct by address.
///
/// The compiler normally tracks each field of a struct separately and copies the fields between
/// calls. For a struct with about a hundred fields, that code is slow to compile and to run. This
/// type contains an existential, which must stay in memory (it is "address-only"), so the enclosing
/// struct must stay in memory too. Using it halves the compile time of `LogStorage` and `Raft`.
package struct PassByAddress: Sendable {
  private let existential: any Sendable = ()

  package init() {}
}
