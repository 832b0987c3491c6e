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
    var hostedDirectory: String? {
        let parent: String = directory.path + "/.."
        return access(parent + "/made-by-up", F_OK) == 0 ? parent : nil
    }

    var isolation: NodeIsolation {
        var isolation: NodeIsolation = []
        if pods.ssh.login != nil, pods.runtime != nil {
            if !pods.ssh.isOutdated { isolation.insert(.runsPlainJobs) }
            if pods.refusal != nil { isolation.insert(.onlyPlainJobs) }
        }
        if pods.isTestingSandbox { isolation.insert(.untested) }
        if geteuid() != 0 { isolation.insert(.sharesAccount) }
        if options.sandbox == .none { isolation.insert(.unsandboxed) }
        if hostedDirectory != nil { isolation.insert(.hosted) }
        return isolation
    }

    /// Applies what `up --like-ssh` has recorded since the last call.
    func followLogin() {
        if pods.ssh.refresh() {
            if let gpus = gpuWatch.startOver() { offer(gpus) }
            input(.cannotEnforce(pods.unenforced))
            tellHealth()
        }
        if pods.ssh.login != nil, core.isCurrent { pods.ssh.isOutdated = core.hasOutdatedLogin }
        guard isolation != core.isolation else { return }
        // A node whose test has failed must not look sound in between.
        tellHealth()
        input(.isolation(isolation))
    }

    func ownerAccess(of pod: PodSpec) -> OwnerAccess {
        let job: ScatterJob? = core.scatterJob(ofPod: pod.name)
        if pod.isOfPlainJob { return plainAccess(of: pod, job) }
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
        access.isGuests = geteuid() != 0 && options.sandbox != .none && core.isGuests(pod: pod.name)
        access.hidesKeys = hosted != nil && (job != nil && !isOwners || pod.here == nil && core.hasLoginEnvironment)
        access.reachesLinkLocal = job.map(core.hasOnlyJobsPermission) != true
        return access
    }

    private func plainAccess(of pod: PodSpec, _ job: ScatterJob?) -> OwnerAccess {
        guard !core.hasOutdatedLogin, let saved = pods.ssh.login, let job else { return OwnerAccess() }
        let isRoot: Bool = pod.name == ScatterPods.rootName(job.id)
        let takesAny: Bool = isRoot && job.spec.merge == nil || core.admitsNewPaths(job)
        guard var login = saved.version(for: pod) ?? (takesAny ? saved.current : nil) else { return .changedLogin }
        // The leaf sets these for `--cpus`, unless its container has them.
        if job.spec.resources.cpuMilli > 0, !isRoot {
            for name in ScatterGatherSpec.threadVariables { login.variables[name] = nil }
        }
        return OwnerAccess(login)
    }

    var joinWarning: String? {
        guard core.hasPlainJobs else { return nil }
        return "the cluster has up --like-ssh, so a node that joins with this token does not run the owner's jobs "
            + "(add it with up --hosts, or turn that off with up --unset like-ssh)"
    }

    /// What a login with this role can do on the hosts; nil if its code runs under no person's account.
    func exposure(to role: Role) -> String? {
        guard geteuid() != 0 else { return core.exposure(to: role, user: nil) }
        return core.exposure(
            to: role, user: getpwuid(geteuid()).map { String(cString: $0.pointee.pw_name) } ?? "\(geteuid())")
    }
}
