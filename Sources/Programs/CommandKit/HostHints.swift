// What commands assume and advise on a host that is a member of a cluster.
import API
import Client
import Model
import NodeCore
import NodeFiles

extension HostConfiguration {
    /// The data directory of this host's agent, for commands that were given no `--data`.
    package static var dataDirectory: String {
        find().flatMap { $0.isAccessible ? $0.data : nil } ?? usualData
    }

    /// On a host that is a cluster member, replaces the hint of a "no node answers" error. The usual advice to start a
    /// local cluster would be wrong there.
    static func advising(_ error: CoterieError) -> CoterieError {
        guard error.cause == .noNodeAnswers, environment("COTERIE_CLUSTER") == nil, let host = find()
        else { return error }
        return CoterieError(error.code, error.message, hint: host.hint)
    }

    /// For `coterie doctor`: whether this host currently has the IP address that its agent is configured to use. Nil if
    /// there is nothing to check.
    package var addressFinding: (isThere: Bool, detail: String)? {
        let fixed: SocketAddress? = bind.flatMap { $0.isUnspecified || $0.isLoopback ? nil : $0 }
        if let interface {
            let followed = FollowedInterface(interface, configured: fixed?.host)
            guard let host = followed.address() else { return (false, followed.blocker.description) }
            return (true, "\(SocketAddress(host: host, port: 0).hostText), following \(interface)")
        }
        guard let fixed else { return nil }
        if NodeAddresses.isOwn(fixed.host) { return (true, fixed.hostText) }
        return (false, "\(path) names \(fixed.hostText), which this host lacks (\(NodeCore.addressHint))")
    }

    /// What to do when no node answers.
    private var hint: String {
        if Invocation.options.given != nil { return "check the address, or leave it out to reach this host's agent" }
        if let left = LeftFile.refusal(in: data) { return "\(left.message); \(left.hint ?? "")" }
        return path == HostConfiguration.systemPath
            ? "see why this host's agent does not answer: systemctl status coterie"
            : "start this host's agent with: coterie agent --config \(shellQuoted(path))"
    }
}
