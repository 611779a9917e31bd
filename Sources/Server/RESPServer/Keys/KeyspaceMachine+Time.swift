package import LogBuffers
import RESPKeyspace
import RaftLog

extension KeyspaceMachine: LeaderTimestamped {
  package static func replacingTime(in payload: Bytes, with time: UInt64) -> Bytes {
    Transaction.replacingTime(in: payload, with: time)
  }
}
