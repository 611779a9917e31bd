/// Implements `LLVMFuzzerTestOneInput` by calling `body` with a copy of the input.
///
/// The copy allows the code under test to retain the bytes.
package func fuzz(_ data: UnsafeRawPointer?, _ size: Int, _ body: ([UInt8]) -> Void) -> CInt {
  guard let data = unsafe data, size > 0 else {
    body([])
    return 0
  }
  unsafe body(Array(UnsafeRawBufferPointer(start: data, count: size)))
  return 0
}

/// Reports a failed check on standard error and traps, so that libFuzzer saves the input.
///
/// Unlike `preconditionFailure`, `fatalError` also prints its message in release builds.
package func fail(_ message: String) -> Never { fatalError("FOUND: \(message)") }

/// Calls `fail` if `condition` is false.
package func expect(_ condition: Bool, _ message: @autoclosure () -> String) {
  if !condition { fail(message()) }
}
