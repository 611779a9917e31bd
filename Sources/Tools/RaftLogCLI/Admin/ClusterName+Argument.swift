import ArgumentParser
import LogFormat

extension ClusterName: ExpressibleByArgument {
  package init?(argument: String) { self.init(argument) }

  /// The option that gives a node this name, quoted for a shell and preceded by a space.
  var option: String {
    " --cluster-name '\(description.map { $0 == "'" ? #"'\''"# : "\($0)" }.joined())'"
  }
}
