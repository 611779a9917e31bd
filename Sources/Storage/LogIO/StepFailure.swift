/// The failed step of a disk job and its error. Earlier steps succeeded; later steps did not run.
///
/// This is a class so that a job's result, a `StepFailure?` that is almost always `nil`, occupies
/// only one machine word.
package final class StepFailure: Sendable {
  package let step: DiskStep
  package let error: StorageError

  package init(step: DiskStep, error: StorageError) {
    self.step = step
    self.error = error
  }
}
