// The variables that `ssh HOST COMMAND` would give a command on this host, without those of this one connection.
import CommandKit
import Model
import Transport

struct SessionVariables {
    private static let transientPrefixes: [String] = ["COTERIE_", "SSH_AUTH_", "XDG_SESSION_"]
    private static let transientNames: Set<String> = [
        "SSH_CLIENT", "SSH_CONNECTION", "SSH_TTY", "SSH_AGENT_PID", "SSH_ORIGINAL_COMMAND", "SSH_USER_AUTH",
        "SSH_TUNNEL",
        "PWD", "OLDPWD", "SHLVL", "_", "TMPDIR",
    ]
    /// These limits leave room for a job's own variables in a message to `coterie-init`.
    private static let byteLimit: Int = Limit.loginBytes.maximum
    private static let countLimit: Int = Limit.loginVariables.maximum

    private(set) var values: [String: String] = [:]
    /// The names of the variables that are left out because they are not UTF-8.
    private(set) var undecodable: [String] = []

    /// Reads the variables with which the shell of ``HostBootstrap`` was started. That shell does not pass on all of them:
    /// dash drops the functions that bash has exported.
    init() throws(CoterieError) {
        try self.init(try readFile("/proc/\(environment("COTERIE_SESSION_SHELL") ?? "self")/environ", limit: 16 << 20))
    }

    /// - Parameter bytes: as in `/proc/PID/environ`.
    init(_ bytes: [UInt8]) throws(CoterieError) {
        let entries: [ArraySlice<UInt8>] = bytes.split(separator: 0)
        guard bytes.count <= SessionVariables.byteLimit, entries.count <= SessionVariables.countLimit else {
            throw CoterieError(
                .tooLarge, "your login there has \(entries.count) variables of \(bytes.count >> 10) KiB",
                hint:
                    "--like-ssh takes \(SessionVariables.countLimit) of \(SessionVariables.byteLimit >> 10) KiB; unset some in your login scripts"
            )
        }
        for entry in entries {
            guard let equals = entry.firstIndex(of: UInt8(ascii: "=")) else { continue }
            let name: String = String(decoding: entry[..<equals], as: UTF8.self)
            let value: String = String(decoding: entry[(equals + 1)...], as: UTF8.self)
            guard !SessionVariables.isTransient(name, value) else { continue }
            if String(validating: entry, as: UTF8.self) == nil {
                undecodable.append(name)
            } else {
                values[name] = value
            }
        }
    }

    private static func isTransient(_ name: String, _ value: String) -> Bool {
        // sshd deletes the Kerberos ticket that it has stored for a connection.
        transientNames.contains(name) || transientPrefixes.contains(where: name.hasPrefix)
            || name == "KRB5CCNAME" && value.hasPrefix("FILE:/tmp/krb5cc_")
    }
}
