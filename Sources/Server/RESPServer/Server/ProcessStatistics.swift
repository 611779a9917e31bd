/// The state of the server's process, as reported by the operating system.
package struct ProcessStatistics: Sendable {
  package var id: Int
  /// The name of the kernel, such as `Linux`.
  package var operatingSystem: String
  package var residentBytes: Int
  /// The memory that the process may use.
  package var systemBytes: Int
  package var userSeconds: Double
  package var systemSeconds: Double

  package init(
    id: Int, operatingSystem: String, residentBytes: Int, systemBytes: Int, userSeconds: Double,
    systemSeconds: Double
  ) {
    (self.id, self.operatingSystem) = (id, operatingSystem)
    (self.residentBytes, self.systemBytes) = (residentBytes, systemBytes)
    (self.userSeconds, self.systemSeconds) = (userSeconds, systemSeconds)
  }
}
