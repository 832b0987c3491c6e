// The setting `up --login-env`: the owner's jobs run with the `PATH` and the writable home of the owner's ssh login. The
// setting is a part of the list of hosts. It is applied when a job is created, so all pods of a job agree on it.
import Model
import ScatterJobs
import Scheduling
import Wire

extension ReplicatedState {
    /// The value of ``PodSpec/loginVariable`` for new jobs; nil if the setting is off.
    var loginEnvironment: String? {
        guard level >= FeatureLevel.loginEnvironment, let list = hostList, list["loginEnv"] == true else { return nil }
        let paths: [String] = (list["hosts"]?.arrayValue ?? []).compactMap { $0["path"]?.stringValue }
        return String(CRC32C.checksum(Set(paths).sorted().encoded), radix: 16)
    }

    var hasLoginEnvironment: Bool { loginEnvironment != nil }

    /// The command, with the login environment if it creates a job of the owner.
    func addingLoginEnvironment(to command: ScatterJobCommand) -> ScatterJobCommand {
        guard case .create(var job) = command.action, isAdministrator(jobOwner: job.owner),
            let checksum = loginEnvironment
        else { return command }
        job.useLoginEnvironment(checksum)
        return ScatterJobCommand(command.id, key: command.key, .create(job))
    }
}

extension NodeCore {
    public var hasLoginEnvironment: Bool { state.hasLoginEnvironment }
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
                .notAllowed, "the host path \(path) needs the permission admin, because the cluster has up --login-env",
                hint: "use a PersistentVolumeClaim, or ask the cluster's owner to apply this")
        }
        return nil
    }
}
