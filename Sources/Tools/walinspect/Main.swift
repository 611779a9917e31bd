import LogInspection

/// The `walinspect` executable. The implementation is in `LogInspection` so that tests and fuzzers
/// can run it in process.
@main
enum Main {
  static func main() { InspectionProgram.main() }
}
