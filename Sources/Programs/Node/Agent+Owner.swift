// What jobs can use of the account that runs this node. On a cluster of `up --hosts` that is the owner's own account, and
// a client with the permission `admin` counts as the owner.
import Client
import EventLoop
import Glibc
import Model
import NodeCore
import Pods
import ScatterJobs
import Transport

extension Agent {
    /// The directory that `up --hosts` has made for this node; nil for other nodes.
    private var hostedDirectory: String? {
        let parent: String = directory.path + "/.."
        return access(parent + "/made-by-up", F_OK) == 0 ? parent : nil
    }

    func ownerAccess(of pod: PodSpec) -> OwnerAccess {
        let job: ScatterJob? = core.scatterJob(ofPod: pod.name)
        let isOwners: Bool = job.map { core.isAdministrator(jobOwner: $0.owner) } ?? false
        let hosted: String? = hostedDirectory
        var access: OwnerAccess = OwnerAccess()
        if pod.hasLoginEnvironment || isOwners && hosted != nil {
            // `up` records the PATH of its ssh session, because an agent that starts with its host has another one.
            let recorded: [UInt8]? = hosted.flatMap { try? readFile($0 + "/session-path", limit: 64 << 10) }
            access = OwnerAccess(
                sessionPath: recorded.map { String(decoding: $0, as: UTF8.self) } ?? environmentVariable("PATH") ?? "",
                replacesUsualPath: pod.hasLoginEnvironment)
        }
        if pod.hasLoginEnvironment, let hosted, let text = try? readFile(hosted + "/session-umask", limit: 16) {
            access.umask = UInt16(String(decoding: text, as: UTF8.self), radix: 8).map { String($0, radix: 8) }
        }
        if hosted != nil, job != nil && !isOwners || pod.here == nil && core.hasLoginEnvironment {
            // ssh takes the home directory from the user database, and other programs from HOME.
            let listed: String? = getpwuid(geteuid()).map { String(cString: $0.pointee.pw_dir) }
            access.hideKeys(in: [listed, environmentVariable("HOME")].compactMap { $0 })
        }
        return access
    }

    /// What a login with this role can read on this node's host; nil if its code runs under no person's account.
    func exposure(to role: Role) -> String? {
        guard role.claims.contains(where: { [.jobs, .pods, .admin].contains($0) }) else { return nil }
        if core.options.hasContainerWorkers {
            return "the jobs of this login can read the cluster's key, and so control the cluster"
        }
        guard geteuid() != 0 else { return nil }
        let user: String = getpwuid(geteuid()).map { String(cString: $0.pointee.pw_name) } ?? "\(geteuid())"
        let runs: String = "the jobs of this login run as the user \(user) on the nodes, and can"
        guard options.sandbox != .none else {
            return "\(runs) read and change all files of that user, including ~/.ssh and the cluster's keys"
        }
        if role == .admin, core.hasLoginEnvironment {
            return "\(runs) change the home directory of that user, so this login equals a shell on the hosts"
        }
        let hidesKeys: Bool = hostedDirectory != nil && (role == .runner || role != .admin && core.hasLoginEnvironment)
        return "\(runs) read every file that this user can, such as ~/.aws, ~/.netrc and the shell's history. "
            + (hidesKeys
                ? "Only ~/.ssh and Coterie's own keys are hidden"
                : "This login can also read ~/.ssh. Only Coterie's own keys are hidden")
    }
}
