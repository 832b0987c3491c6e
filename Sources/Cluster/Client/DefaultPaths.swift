// Where the calling user's agents and clusters keep their files, unless an option names another directory.
import Glibc

/// The default locations of this user's clusters and nodes.
public enum DefaultPaths {
    /// The data directory of an agent that was started without `--data`.
    public static var dataDirectory: String {
        if geteuid() == 0 { return "/var/lib/coterie" }
        return (environmentVariable("XDG_DATA_HOME") ?? home + "/.local/share") + "/coterie"
    }

    public static var home: String { environmentVariable("HOME") ?? "/tmp" }

    /// The directory in which `coterie up` registers this user's clusters.
    public static var stateDirectory: String {
        (environmentVariable("XDG_STATE_HOME") ?? home + "/.local/state") + "/coterie"
    }
}

/// The value of an environment variable; nil if it is missing or empty.
public func environmentVariable(_ name: String) -> String? {
    guard let value = getenv(name) else { return nil }
    let text = String(cString: value)
    return text.isEmpty ? nil : text
}
