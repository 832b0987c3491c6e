// Work that runs for a whole simulation, and the opposite rule to progress: none of its processes ends or starts a second
// time, unless `World+PassingFaults.swift` has given a reason.
import Model
import PodCore
import ScatterJobs
import Scheduling

/// One run of a pod, or one attempt of a shard.
struct LongProcess: Hashable {
    enum Kind: String, CaseIterable {
        case shard
        case job = "Job"
        case singleton = "StatefulSet"
        /// A replica that fits only on its own node.
        case tied = "Deployment"
    }

    var kind: Kind
    var host: Int
    var key: RunKey
    /// Tells the attempts of one leaf apart.
    var attempt: Int = 0
}

extension World {
    var longProcesses: [LongProcess] {
        let shards: [LongProcess] = scatter.leaves.filter { !$0.running.isEmpty }.map {
            LongProcess(kind: .shard, host: $0.place.host, key: $0.place.key, attempt: $0.work)
        }
        return shards
            + hosts.flatMap { host in
                (host.pods?.running ?? []).compactMap { key in
                    LongProcess.Kind.allCases.first { key.name.hasPrefix("\($0)-") }.map {
                        LongProcess(kind: $0, host: host.index, key: key)
                    }
                }
            }
    }

    /// Keeps as many pods of each kind as there are nodes. The repeated command also gives a frozen disk something to write.
    func keepLongPods(_ client: SimulatedClient) {
        let kinds: [LongProcess.Kind] = [.job, .singleton, .tied]
        guard client.active == 0, let kind = kinds.randomElement(using: &client.generator) else { return }
        let owner: PodOwner = .pattern(kind: kind.rawValue, name: "long")
        guard !isPeaceful else {
            guard stragglersAreIn else { return }
            return ask(client, .scheduling(.deleteOwned(owner))) { ending in
                if case .result = ending { client.podNames.removeAll { $0 == kind.rawValue } }
            }
        }
        guard hasAllVoters, client.generator.chance(0.05) else { return }
        client.podNames = kinds.map(\.rawValue)
        let pods: [PodSpec] = hosts.map {
            PodSpec(
                name: "\(kind)-\($0.index)", containers: [ContainerSpec(name: "main", image: "long")],
                nodeName: kind == .tied ? $0.name : nil)
        }
        ask(client, .scheduling(.createPods(pods, owner: owner))) { _ in }
    }

    /// Submits the job of a sweep or a hang, or one with a shard for each node, and reads it after the faults.
    func submitLongJob(_ client: SimulatedClient) throws {
        if let submission = scatter.submissions[client.index] {
            guard client.active == 0, isPeaceful || submission.stage != .reading else { return }
            return try advance(submission, of: client)
        }
        guard hasAllVoters else { return }
        let spec = ScatterGatherSpec(
            name: "long", leaf: "long", sharder: .index(hosts.count), parallel: 2 * hosts.count, retries: 0, hedge: .off
        )
        var job = ScatterJob(id: "long", spec: settings.sweep?.spec ?? spec)
        job.spec.sharesSlots = settings.sweep?.sharesSlots ?? true
        job.owner = ScatterScene.owners[0]
        job.key = client.generator.next() | 1
        let submission: Submission =
            settings.hang?.submission(job, hosts: hosts)
            ?? Submission(job, shards: settings.sweep?.shards ?? hosts.count)
        scatter.submissions[client.index] = submission
        scatter.ownerOfJob[job.key] = submission.job.owner
    }

    /// Requires that the same processes run after `span` as in `before`, and then continues.
    func expect(
        _ before: [LongProcess], toOutlast span: TimeSpan, of cause: String, except excused: LongProcess.Kind? = nil,
        then next: @escaping (World) throws -> Void
    ) {
        after(span) { world in
            let present: [LongProcess] = world.longProcesses
            let changed: Set<LongProcess> = Set(before).symmetricDifference(present)
            if let process = (before + present).first(where: { changed.contains($0) && $0.kind != excused }) {
                let what: String = present.contains(process) ? "starts needlessly" : "is ended"
                throw Violation("\(process.key.name) on node \(process.host) \(what) by \(cause)")
            }
            world.statistics.survivingProcesses += before.count { !changed.contains($0) }
            try next(world)
        }
    }
}
