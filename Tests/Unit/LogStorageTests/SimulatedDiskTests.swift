import LogBuffers
import LogIO
import SimulatedIO
import Testing

@Suite struct SimulatedDiskTests {
  @Test func deletedFileIsFreedOnceItIsClosedAndCannotReturn() throws {
    let disk = SimulatedDisk()
    var file: (any StorageFile)? = try disk.open("file", .create)
    try file?.write(Bytes("data"), at: 0)
    try file?.sync()
    try disk.sync(nil)
    try disk.remove("file")
    #expect(try disk.afterPowerLoss().open("file", .read).size() == 4)
    try disk.sync(nil)
    #expect(try file?.read(4, at: 0) == Bytes("data"))
    file = nil
    try disk.sync(nil)
    #expect(disk.state.inodes.allSatisfy { $0.content.isEmpty && $0.durable.isEmpty })
  }
}
