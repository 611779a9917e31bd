import LogFormat
import Raft
import RaftLogToolSupport

extension Configuration {
  /// One line for each member, and a further line during joint consensus.
  var lines: [String] {
    guard !members.isEmpty else { return ["no members"] }
    let lines = members.map { member in
      let address = member.address.isEmpty ? "" : " at \(TextFormat.escaped(member.address))"
      let replaced = member.replaced.map { ", replaces node \($0)" } ?? ""
      return "node \(member.id)\(address): \(member.suffrage)\(replaced)"
    }
    return lines + (joint == nil ? [] : ["joint consensus is in progress"])
  }

  func write(to json: inout JSONWriter) {
    json.object("configuration") { json in
      json.field("isJoint", joint != nil)
      json.objects("members", members) { json, member in
        json.field("id", member.id)
        json.field("address", TextFormat.escaped(member.address))
        json.field("suffrage", "\(member.suffrage)")
        json.field("replaces", member.replaced)
        json.field("incarnation", member.incarnation.description)
      }
    }
  }
}
