// Answer: what somebody gives once, on whichever thread.

import Synchronization

final class Answer<Value: Sendable, Failure: Error>: Sendable {
  private let state = Mutex<Result<Value, Failure>?>(nil)

  /// The first one counts.
  func give(_ result: Result<Value, Failure>) {
    state.withLock { state in
      if state == nil { state = result }
    }
  }

  var result: Result<Value, Failure>? { state.withLock { $0 } }
}
