// Turns a pod's record into the specification that this node runs: with its volumes, image digests, holder ids and
// decrypted Secrets.
import Client
import Model
import NodeCore
import NodeFiles
import PodCore
import Pods
import Scheduling

extension PodAgent {
    /// - Parameter running: the pod's present specification, if it is to be updated in place.
    func prepare(_ record: PodRecord, running: PodSpec?) -> PodPreparation {
        if running == nil, let obstacle = obstacle(toStarting: record.spec) { return obstacle }
        let key = RunKey(record)
        let pinned: PodSpec
        switch images.prepare(record.spec, key: key.text, logins: logins(of: record.spec), running: running) {
        case .ready(let spec): pinned = spec
        case .waiting(let reason, let message): return .waiting(reason: reason, message: message)
        }
        if let warning = images.takeWarning(key: key.text) { reporter.noteOutdatedImage(of: key, warning) }
        if options.suppliedToImages == nil, SuppliedProgram.needsStaticProgram(pinned) {
            onLog?(.warning, "pod \(record.name): \(SuppliedProgram.missingStaticProgram)")
        }
        do throws(CoterieError) {
            let ids: HolderIDs = holders(of: record)
            return .ready(try seals.opening(localized(pinned, record, ids)), ids)
        } catch {
            if running != nil {
                onLog?(.warning, "the pod \(record.name) ends, because its containers cannot be replaced: \(error)")
            }
            return .refused(reason: "StartRefused", message: error.description)
        }
    }

    private func obstacle(toStarting pod: PodSpec) -> PodPreparation? {
        guard refusal == nil || pod.isOfPlainJob, let runtime else {
            return .refused(reason: "SandboxRefused", message: refusal?.description ?? "this node runs no pods")
        }
        // A container can restart in another image, if its tag was pushed again.
        if let image = pod.nodeSelector[ContainerWorkers.imageTag], image != options.workerImage?.identity {
            return .refused(
                reason: "StartRefused", message: "node \(options.nodeName) no longer has the image \(image)")
        }
        if volumes.isAttaching(for: pod) {
            return .waiting(
                reason: "AttachingVolume",
                message: "its node re-attaches a volume")
        }
        // The node can be at its pod limit although the cluster has assigned this pod, because deleted pods may still
        // be terminating.
        guard runtime.isFull else { return nil }
        return .waiting(
            reason: "NodeFull", message: "its node runs \(options.podLimit) pods, the limit, until one has ended")
    }

    private func logins(of pod: PodSpec) -> RegistryLogins {
        RegistryLogins(secrets: pod.pullSecrets) { secret?($0)?.data.compactMapValues { try? seals.open($0) } }
    }

    private func localized(_ pinned: PodSpec, _ record: PodRecord, _ holders: HolderIDs) -> PodSpec {
        var spec: PodSpec = volumes.resolving(pinned)
        spec.address = options.sandbox == .none || spec.isOfPlainJob ? nil : record.address
        let waived: UnenforcedResources = waivedLimits?(record) ?? []
        func localize(_ containers: inout [ContainerSpec]) {
            for i in containers.indices {
                if waived.contains(.cpu) { containers[i].resources.cpuMilli = nil }
                if waived.contains(.memory) { containers[i].resources.memoryBytes = nil }
                guard let holder = holders[containers[i].name] else { continue }
                containers[i].environment.append(
                    EnvironmentVariable(name: ProgramIdentity.holderVariable, value: .literal("\(holder)")))
            }
        }
        localize(&spec.initContainers)
        localize(&spec.containers)
        return spec
    }

    /// If pods end with their agent, their holder ids are derived from the agent's, so that the leader releases their jobs
    /// and leases when the agent ends. Otherwise the ids depend only on the pod's record, because they must stay valid when
    /// another agent takes the pod over.
    func holders(of record: PodRecord) -> HolderIDs {
        guard !record.spec.claims.isEmpty else { return [:] }
        var ids: HolderIDs = [:]
        for (index, container) in record.spec.allContainers.enumerated() {
            let own: UInt64 = record.holder(ofContainer: index)
            ids[container.name] = options.outlivesAgent ? own : agentHolders?.holder(ofContainer: own) ?? own
        }
        return ids
    }

    /// The identity that determines the pod's user ids. All pods of a CronJob share one, because each has a new name
    /// but continues the previous pod's work on the same files.
    func identity(of record: PodRecord) -> PodIdentity {
        if let cronJob = cronJob?(record) { return PodIdentity(name: "cronjob/" + cronJob, isBatch: false) }
        if case .gather = record.owner {
            return PodIdentity(name: record.name, isBatch: true, jobOwner: jobOwner?(record))
        }
        return PodIdentity(name: record.name, isBatch: record.spec.restartPolicy != .always)
    }

}
