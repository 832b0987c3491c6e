// A host's part in `up --like-ssh`: it records the ssh session's surroundings for its node. Only names leave the host.
import Client
import CommandKit
import EventLoop
import Glibc
import Model
import NodeCommands
import NodeFiles
import Pods
import Transport
import Wire

extension HostedNode {
    /// An agent looks for a changed record twice a second.
    private static let noticeTime: TimeSpan = .seconds(1)
    private static let gossipTimeout: TimeSpan = .seconds(20)

    var savedLogin: SSHLogin? { SSHLogin(inDataDirectory: data) }

    /// Gives the node the setting with this session's variables, or takes it away.
    func setLikeSSH(_ isOn: Bool, loop: EventLoop) async throws(CoterieError) {
        let login: SSHLogin? = isOn ? try currentLogin().succeeding(savedLogin) : nil
        guard login != savedLogin else { return }
        guard let login else { return try removeFileDurably(SSHLogin.file(in: data)) }
        try writeFileDurably(SSHLogin.file(in: data), login.document.utf8, mode: 0o600)
        if NodeProcess.running(in: data) != nil { await loop.sleep(HostedNode.noticeTime) }
    }

    private func currentLogin() throws(CoterieError) -> SSHLogin {
        let limits: [String] = (0..<__RLIM_NLIMITS.rawValue).map { resource in
            var limit = rlimit()
            getrlimit(__rlimit_resource_t(resource), &limit)
            return String(limit.rlim_cur)
        }
        return SSHLogin(
            variables: try SessionVariables().values, umask: environment("COTERIE_SESSION_UMASK") ?? "022",
            limits: limits.joined(separator: " "), links: (link.isEmpty ? directory : link) + "/data/t")
    }

    func loginChanges() throws(CoterieError) -> [String] {
        guard let savedLogin else { return [] }
        return try currentLogin().changes(since: savedLogin)
    }

    /// How this session differs from the last one, and from what jobs will get.
    /// - Parameter name: the user's name for the cluster.
    func loginNotes(name: String) throws(CoterieError) -> [String] {
        func listed(_ names: [String]) -> String { names.map(shellQuoted).joined(separator: " ") }
        let session: SessionVariables = try SessionVariables()
        var notes: [String] = []
        let changed: [String] = try loginChanges()
        if changed.contains("PATH") {
            let others: String = changed.count > 1 ? ", and with it: \(listed(changed.filter { $0 != "PATH" }))" : ""
            notes.append(
                "your PATH has changed\(others) (submitted jobs and open Python pools keep the earlier login; "
                    + "if results were cached with this PATH and other values, use --refresh)")
        } else if !changed.isEmpty {
            notes.append(
                "these parts of your login have changed: \(listed(changed)) "
                    + "(the cache does not notice that; if results depend on them, run those jobs with --refresh)")
        }
        if !session.undecodable.isEmpty {
            notes.append("jobs do not get these variables, which are not UTF-8: \(listed(session.undecodable))")
        }
        if let agent = NodeProcess.running(in: data), let groups = ProcessStatus(of: agent)["Groups"],
            groups != ProcessStatus()["Groups"]
        {
            notes.append(
                "your groups have changed, but jobs have those of the running node (first run: coterie down \(name))")
        }
        return notes
    }

    func awaitPlainNodes(_ ids: [String], _ client: ClusterClient, loop: EventLoop) async throws(CoterieError)
        -> PlainNodesAnswer
    {
        let deadline: MonotonicTime = loop.now + HostedNode.gossipTimeout
        while true {
            let others: [JSONValue] = try await client.query(.members).list("members").filter {
                $0["state"] == "alive" && $0["likeSsh"] != true
            }
            guard loop.now < deadline, others.contains(where: { ids.contains($0.string("id")) }) else {
                return PlainNodesAnswer(others: others.map { $0.string("name") })
            }
            await loop.sleep(.milliseconds(100))
        }
    }
}
