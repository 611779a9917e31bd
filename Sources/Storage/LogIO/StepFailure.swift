/// The step at which a disk job stopped, and why. Earlier steps succeeded; later ones did not run.
///
/// This is a class so that the result of a job, which is almost always `nil`, takes one word.
package final class StepFailure: Sendable {
  package let step: DiskStep
  package let error: StorageError

  package init(step: DiskStep, error: StorageError) {
    self.step = step
    self.error = error
  }
}
