// The settings `up --login-env` and `up --like-ssh`. With the first, the owner's jobs have the `PATH` and the writable home
// of the owner's ssh login; with the second, they are plain processes of that account. Both are a part of the list of
// hosts. They are applied when a job is created, so all pods of a job agree on them.
import Model
import ScatterJobs
import Scheduling
import Wire

extension ReplicatedState {
    /// The checksums of the hosts' search paths; nil if the setting with this key in the list is off.
    private func paths(for setting: String, from neededLevel: Int) -> [String]? {
        guard level >= neededLevel, let list = hostList, list[setting] == true else { return nil }
        return Set((list["hosts"]?.arrayValue ?? []).compactMap { $0["path"]?.stringValue }).sorted()
    }

    /// The value of ``PodSpec/loginVariable`` for new jobs with `--login-env`.
    private var loginChecksum: String? {
        paths(for: "loginEnv", from: FeatureLevel.loginEnvironment).map {
            String(CRC32C.checksum($0.encoded), radix: 16)
        }
    }

    /// The same for plain jobs. It lists the checksums, so that each node can find the login that the job began with.
    fileprivate var plainChecksum: String? {
        paths(for: "likeSsh", from: FeatureLevel.plainJobs)?.joined(separator: " ").clipped(1_024)
    }

    /// A retry takes the current login, because a wrong `PATH` may be why the job has failed.
    func plainChecksum(for command: ScatterJobCommand) -> String? {
        if case .retry = command.action { plainChecksum } else { nil }
    }

    package var hasPlainJobs: Bool { plainChecksum != nil }
    package var hasLoginEnvironment: Bool { loginChecksum != nil || hasPlainJobs }

    /// The command, with the login environment if it creates a job of the owner.
    func addingLoginEnvironment(to command: ScatterJobCommand) -> ScatterJobCommand {
        guard case .create(var job) = command.action, isAdministrator(jobOwner: job.owner) else { return command }
        if let checksum = plainChecksum, !job.needsSandbox {
            job.useLoginEnvironment(checksum, account: SharedDirectory.sshAccount)
        } else if let checksum = loginChecksum {
            job.useLoginEnvironment(checksum)
        }
        return ScatterJobCommand(command.id, key: command.key, .create(job))
    }
}

extension NodeCore {
    public var hasLoginEnvironment: Bool { state.hasLoginEnvironment }
    public var hasPlainJobs: Bool { state.hasPlainJobs }

    /// Whether a plain job may use a host that was added with another `PATH`. Its cache keys would not cover that, and after
    /// a change of the login it would mix the old with the new.
    public func admitsNewPaths(_ job: ScatterJob) -> Bool {
        !job.spec.cache
            && Set((job.leafPod?.loginMark ?? "").split(separator: " "))
                .isSubset(of: (state.plainChecksum ?? "").split(separator: " "))
    }

    /// Whether the list has this node without a `PATH`: `up` has found a changed login elsewhere, and has not reached it.
    public var hasOutdatedLogin: Bool {
        state.hostList?["hosts"]?.arrayValue?.contains {
            $0["id"] == .string(options.id.description) && $0["path"] == nil
        } ?? false
    }
}

extension AccessTable {
    /// Pods run as the owner's user, so with a hostPath anyone could replace the programs that the owner's jobs run.
    static func refusal(ofHostPathsIn request: AccessRequest, _ facts: some AccessFacts) -> CoterieError? {
        let pods: [PodSpec]
        switch request {
        case .command(.scheduling(let command)): pods = command.newPods
        case .command(.scatter(let command)):
            guard case .create(let job) = command.action else { return nil }
            pods = [job.rootPod, job.leafPod].compactMap { $0 }
        default: return nil
        }
        for case .hostPath(let path, _) in pods.flatMap(\.volumes).map(\.source) where facts.hasLoginEnvironment {
            return CoterieError(
                .notAllowed,
                "the host path \(path) needs the permission admin, because the cluster has up "
                    + (facts.hasPlainJobs ? "--like-ssh" : "--login-env"),
                hint: "use a PersistentVolumeClaim, or ask the cluster's owner to apply this")
        }
        return nil
    }
}
