// Answers queries about resource usage, for this node alone or collected from all nodes. Usage is never written to the
// Raft log.
import Client
import EventLoop
import Membership
import Model
import NodeCore
import NodeFiles
import NodePods
import Pods
import Protocol
import Replicas
import ScatterJobs
import Scheduling
import Wire

extension Agent {
    /// How long to wait for another node's answer, including the half second for which that node measures.
    private static let usageTimeout: TimeSpan = .seconds(3)

    /// The record of a job names at most this many nodes.
    private static let recordedNodeLimit: Int = 64
    private static let slotMilli: UInt64 = 1_000

    /// Records the usage history and checks for CPU throttling, when that is due. Called twice a second.
    func followUsage() {
        guard usage.takeTurn() else { return }
        if let tubes = core.currentTubes() { usage.history.add(named: tubes.named, others: tubes.others, at: loop.now) }
        // Leaves of scatter jobs are not checked for throttling, because a leaf is meant to use all of its cores.
        let watched: [UsageSource] = (pods.runtime?.usageSources ?? []).filter { source in
            source.containers.contains { $0.limits.cpuMilli != nil } && core.scatterJob(ofPod: source.name) == nil
        }
        usage.record(watched) { [weak self] in self?.pods.note(.throttled, of: $0, container: $1, text: $2) }
    }

    /// Adds the final usage of a scatter job's leaf to the job's total. Reads the counters on the event loop, because
    /// the pod's cgroups are about to be removed.
    func recordLastUsage(of source: UsageSource) {
        guard let job = job(ofLeaf: source) else { return }
        usage.add(leafUsage(source, source.read().pod, of: job), toJob: job.key)
    }

    func answerUsage(_ query: UsageQuery, for id: RequestID) {
        loop.spawn { [self] in
            do throws(CoterieError) {
                let document: JSONValue =
                    query.isLocal ? .object(try await ownUsage(query.subject)) : try await clusterUsage(query)
                clients.respond(id, .success(document.utf8))
            } catch { clients.respond(id, .failure(error)) }
        }
    }

    // MARK: - This node

    private func job(ofLeaf source: UsageSource) -> ScatterJob? {
        // A pod that is older than the job belongs to an earlier job of the same name.
        guard let record = pods.record(ofRun: source.key), case .gather(let id) = record.owner,
            ScatterPods.isLeaf(record.name, of: id), !source.containers.isEmpty, let job = core.scatterJobs[id],
            job.uid <= record.uid
        else { return nil }
        return job
    }

    private func leafUsage(_ source: UsageSource, _ counters: UsageCounters, of job: ScatterJob) -> JobUsage {
        let now: UInt64 = wallClockMilliseconds()
        let seconds: Double = Double(now - min(now, source.startedAt ?? now)) / 1_000
        var reserved: ResourceAmounts = job.spec.resources
        // A job that shares all of the nodes' cores with other jobs may have no CPU request. Count each of its leaves
        // as reserving one core.
        if reserved.cpuMilli == 0, job.spec.sharesSlots { reserved.cpuMilli = Agent.slotMilli }
        return JobUsage(leaf: counters, seconds: seconds, reserved: reserved)
    }

    private func ownUsage(_ subject: UsageQuery.Subject) async throws(CoterieError) -> [JSONValue.Member] {
        switch subject {
        case .history: return usage.history.nodeMembers(now: loop.now)
        case .present:
            let interval: UsageMeter.Interval = try await usage.meter.measure()
            let pods: [JSONValue] = podDocuments(interval)
            return interval.later.members(since: interval.earlier) + [
                .init("throttled", JSONValue(mostThrottledOf: pods)), .init("pods", .array(pods)),
            ]
        case .gather(let id):
            guard let job = core.scatterJobs[id] else { throw CoterieError(.notFound, "there is no gather \(id)") }
            var shards: [JSONValue] = []
            if job.status.runningShards.contains(where: { $0.node == options.name }) {
                shards = podDocuments(try await usage.meter.measure()).filter {
                    $0["gather"] == .string(id) && $0["shard"] != nil
                }
            }
            let leaves: [UsageSource] = (pods.runtime?.usageSources ?? []).filter {
                self.job(ofLeaf: $0)?.key == job.key
            }
            let readings: [UsageSample.Pod] = leaves.isEmpty ? [] : await usage.meter.sample(leaves).pods
            // Skip leaves that ended during the reading: their usage is already included in `usage.jobs`.
            let living: Set<String> = Set((pods.runtime?.usageSources ?? []).map(\.key))
            var total: JobUsage = usage.jobs[job.key] ?? JobUsage()
            for (source, pod) in zip(leaves, readings) where living.contains(source.key) {
                total.add(leafUsage(source, pod.counters, of: job))
            }
            return [.init("sums", total.sums), .init("shards", .array(shards))]
        }
    }

    /// One usage document for each pod. A leaf runs one shard at a time, so its statistics are those of that shard.
    private func podDocuments(_ interval: UsageMeter.Interval) -> [JSONValue] {
        let earlier: [String: UsageSample.Pod] = Dictionary(interval.earlier.pods.map { ($0.key, $0) }) { $1 }
        // A pod that is still stopping may have a successor of the same name.
        let latest: [String: UsageSample.Pod] = Dictionary(interval.later.pods.map { ($0.name, $0) }) { $1 }
        return latest.sorted { $0.key < $1.key }.map { name, pod in
            var members: [JSONValue.Member] = pod.members(since: earlier[pod.key])
            members.append(.init("node", .string(options.name)))
            guard let job = core.scatterJob(ofPod: name) else { return .object(members) }
            members.append(.init("gather", .string(job.id)))
            let running: RunningShard? = job.status.runningShards.first { $0.pod == name }
            return .object(members + (running.map { [.init("shard", JSONValue($0.shard))] } ?? []))
        }
    }

    // MARK: - All nodes

    private typealias Part = (member: GossipMember, answer: Result<JSONValue, CoterieError>)

    private func clusterUsage(_ query: UsageQuery) async throws(CoterieError) -> JSONValue {
        let all: [GossipMember] = core.membership.members.filter { $0.state != .left }
        // A node that was replaced by one of the same name stays a member for a while. List only the live one.
        let living: Set<String> = Set(all.filter(\.state.isPresent).map(\.name))
        let members: [GossipMember] = all.filter {
            ($0.state.isPresent || !living.contains($0.name)) && query.node ?? $0.name == $0.name
        }.sorted { $0.name < $1.name }
        if let node = query.node, members.isEmpty { throw CoterieError(.notFound, "there is no node \(node)") }
        guard case .gather(let id) = query.subject else {
            return ["nodes": .array(await parts(query.subject, of: members).map(nodeDocument))]
        }
        guard let job = core.scatterJobs[id], !job.isDeleted else {
            throw CoterieError(.notFound, "there is no gather \(id)")
        }
        return jobDocument(job, await parts(query.subject, of: members))
    }

    private func parts(_ subject: UsageQuery.Subject, of members: [GossipMember]) async -> [Part] {
        usage.peers.close(except: core.membership.members.filter(\.state.isPresent).map(\.address))
        let byID: [NodeID: GossipMember] = Dictionary(members.map { ($0.id, $0) }) { $1 }
        let asked = askEach(members.map(\.id), on: loop) { [self] id throws(CoterieError) -> JSONValue in
            guard id != directory.id, let member = byID[id] else { return .object(try await ownUsage(subject)) }
            return try await usagePart(subject, of: member)
        }
        var parts: [Part] = []
        for (member, (_, answer)) in zip(members, asked) {
            do { parts.append((member, .success(try await answer.value()))) } catch {
                parts.append((member, .failure(error)))
            }
        }
        return parts
    }

    /// Queries one node for its own usage. The message of a thrown error is shown to users as the reason why the usage
    /// is unknown.
    private func usagePart(_ subject: UsageQuery.Subject, of member: GossipMember) async throws(CoterieError)
        -> JSONValue
    {
        guard member.state.isPresent else { throw CoterieError(.unavailable, "it is down") }
        let peer = usage.peers.client(at: member.address, key: watches.key)
        let query: Query = .usage(UsageQuery(subject, isLocal: true))
        do throws(CoterieError) { return try await peer.query(query, deadline: Agent.usageTimeout) } catch {
            let reason: String =
                switch error.code {
                case .badInput: "its release, \(member.version), does not measure usage"
                case .notFound: "it does not know the job yet"
                default: "it did not answer within \(Agent.usageTimeout)"
                }
            throw CoterieError(error.code, reason)
        }
    }

    /// The usage document of one node. Its capacity comes from gossip, and so is known even if the node does not
    /// answer.
    private func nodeDocument(_ part: Part) -> JSONValue {
        let capacity: ResourceAmounts? = (GossipMeta(decoding: part.member.meta)?.capacity).flatMap {
            $0.cpuMilli > 0 ? $0 : nil
        }
        let members: [JSONValue.Member] = [
            .init("name", .string(part.member.name)),
            .init("cores", JSONValue(statistic: capacity.map { cores($0.cpuMilli) })),
            .init("gpus", JSONValue(count: capacity?.gpus)),
            .init("memoryCapacityBytes", JSONValue(count: capacity?.memoryBytes)),
        ]
        return switch part.answer {
        case .success(let own): .object(members + [.init("unknown", .null)] + (own.objectValue ?? []))
        case .failure(let error): .object(members + [.init("unknown", .string(error.message))])
        }
    }

    private func jobDocument(_ job: ScatterJob, _ parts: [Part]) -> JSONValue {
        let used: Set<String> = Set(job.status.nodes.map(\.node))
        // The job's record lists the nodes that ran its leaves, but that list may be incomplete. It starts again with
        // each new root (`epoch` counts the roots), and its length is limited.
        let mayHaveOthers: Bool = job.epoch > 1 || used.count >= Agent.recordedNodeLimit
        var total = JobUsage()
        var shards: [JSONValue] = []
        var unknown: [String: String] = Dictionary(uniqueKeysWithValues: used.map { ($0, "it has left the cluster") })
        for (member, answer) in parts {
            switch answer {
            case .success(let own):
                let sums: JobUsage = JobUsage(sums: own["sums"]) ?? JobUsage()
                total.add(sums)
                shards += own["shards"]?.arrayValue ?? []
                unknown[member.name] =
                    sums.leaves == 0 && used.contains(member.name) ? "it has no record of the job's leaves" : nil
            case .failure(let error):
                if mayHaveOthers || used.contains(member.name) { unknown[member.name] = error.message }
            }
        }
        shards.sort { $0["shard"]?.intValue ?? 0 < $1["shard"]?.intValue ?? 0 }
        let reasons: [JSONValue] = unknown.sorted { $0.key < $1.key }.map {
            ["node": .string($0.key), "reason": .string($0.value)]
        }
        return .object(total.members + [.init("shards", .array(shards)), .init("unknown", .array(reasons))])
    }
}
