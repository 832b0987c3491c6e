/// Marks a pod of a job that runs in its submitter's directory, under the submitter's account. Only the command that
/// creates the job may contain such a pod, and the node that receives that command fills in `account` and `owner`.
public struct SharedDirectory: Hashable, Sendable {
    /// The value of `account` that means the agent's own user, if the agent is not root.
    public static let agentAccount: String = ""
    /// The value of `account` in a *plain job* (`up --like-ssh`), which runs without a sandbox, as the account with which
    /// ssh has logged in on each host. Only the replicated state sets it. It is no new field, so that earlier clients can
    /// read such a job.
    public static let sshAccount: String = "(ssh)"
    public static let pathBytes: Int = Limit.sharedPathBytes.maximum

    /// Empty for a job with the login environment, which runs under the account but in a directory of its own.
    public var path: String
    /// The directory's identity as the client sees it; nil if the client cannot see the directory.
    public var identity: DirectoryIdentity?
    public var account: String = SharedDirectory.agentAccount
    /// The owner of the job.
    public var owner: String = ""

    public init(path: String, identity: DirectoryIdentity?) { (self.path, self.identity) = (path, identity) }

    /// Whether a job can name this as its directory.
    public static func isValid(path: String) -> Bool {
        path.isAbsolutePath && path.utf8.count <= pathBytes && !path.utf8.contains { $0 == 0 || $0 == 10 }
    }
}

extension PodSpec {
    /// The variable that marks the pods of a job with the owner's login environment (`up --login-env`). Its value is a
    /// checksum of the hosts' search paths, so that these count in cache keys.
    public static let loginVariable: String = "COTERIE_LOGIN_ENV"

    /// Whether the pod's commands run in a directory that the nodes share.
    public var sharesDirectory: Bool { here?.path.isEmpty == false }

    /// See ``SharedDirectory/sshAccount``.
    public var isOfPlainJob: Bool { here?.account == SharedDirectory.sshAccount }

    /// The value of ``loginVariable``.
    public var loginMark: String? {
        let variable: EnvironmentVariable? = containers.first?.environment.first { $0.name == PodSpec.loginVariable }
        return if case .literal(let text)? = variable?.value { text } else { nil }
    }

    public var hasLoginEnvironment: Bool {
        here != nil && containers.contains { $0.environment.contains { $0.name == PodSpec.loginVariable } }
    }
}

/// Lets a node check that it sees the same directory as the client, and not another one at the same path. A network
/// file system shows all hosts the same inode number. But hosts that were cloned from one disk have equal inode numbers
/// too. So the client also updates the directory's status change time (ctime), and a separate copy would still show an
/// older time.
public struct DirectoryIdentity: Hashable, Sendable {
    public var inode: UInt64
    /// The status change time (ctime), in nanoseconds since 1970, by the file system's clock.
    public var changed: UInt64

    public init(inode: UInt64, changed: UInt64) { (self.inode, self.changed) = (inode, changed) }

    /// Reads `INODE:CHANGED`.
    public init?(text: some StringProtocol) {
        let parts: [UInt64?] = text.split(separator: ":", omittingEmptySubsequences: false).map { UInt64($0) }
        guard parts.count == 2, let inode = parts[0], let changed = parts[1] else { return nil }
        self.init(inode: inode, changed: changed)
    }

    /// Whether this is the directory that was seen earlier.
    public func continues(_ earlier: DirectoryIdentity) -> Bool { inode == earlier.inode && changed >= earlier.changed }
}
