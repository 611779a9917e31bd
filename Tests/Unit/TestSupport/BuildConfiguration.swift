/// Whether the code under test is optimized.
///
/// The exhaustive tests take seconds in a release build and many minutes in a debug build, so a
/// plain `swift test` skips them. `.ci/run` always runs them.
package var isReleaseBuild: Bool {
  #if DEBUG
    false
  #else
    true
  #endif
}
