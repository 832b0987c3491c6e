// What jobs can use of the account that runs this node. On a cluster of `up --hosts` that is the owner's own account, and
// a client with the permission `admin` counts as the owner.
import Client
import EventLoop
import Glibc
import Model
import NodeCore
import Pods
import Transport

extension Agent {
    /// The directory that `up --hosts` has made for this node; nil for other nodes.
    private var hostedDirectory: String? {
        let parent: String = directory.path + "/.."
        return access(parent + "/made-by-up", F_OK) == 0 ? parent : nil
    }

    func ownerAccess(ofPod name: String) -> OwnerAccess {
        guard let job = core.scatterJob(ofPod: name), let hosted = hostedDirectory else { return OwnerAccess() }
        guard core.isAdministrator(jobOwner: job.owner) else {
            // ssh takes the home directory from the user database, and other programs from HOME.
            let listed: String? = getpwuid(geteuid()).map { String(cString: $0.pointee.pw_dir) }
            return OwnerAccess(hidingKeysIn: [listed, environmentVariable("HOME")].compactMap { $0 })
        }
        // `up` records the PATH of its ssh session, because an agent that starts with its host has another one.
        let recorded: [UInt8]? = try? readFile(hosted + "/session-path", limit: 64 << 10)
        return OwnerAccess(
            sessionPath: recorded.map { String(decoding: $0, as: UTF8.self) } ?? environmentVariable("PATH") ?? "")
    }

    /// What a login with this role can read on this node's host; nil if its code runs under no person's account.
    func exposure(to role: Role) -> String? {
        guard geteuid() != 0, role.claims.contains(where: { [.jobs, .pods, .admin].contains($0) }) else { return nil }
        let user: String = getpwuid(geteuid()).map { String(cString: $0.pointee.pw_name) } ?? "\(geteuid())"
        let runs: String = "the jobs of this login run as the user \(user) on the nodes, and can"
        guard options.sandbox != .none else {
            return "\(runs) read and change all files of that user, including ~/.ssh and the cluster's keys"
        }
        let hidesKeys: Bool = hostedDirectory != nil && role == .runner
        return "\(runs) read every file that this user can, such as ~/.aws, ~/.netrc and the shell's history. "
            + (hidesKeys
                ? "Only ~/.ssh and Coterie's own keys are hidden"
                : "This login can also read ~/.ssh. Only Coterie's own keys are hidden")
    }
}
