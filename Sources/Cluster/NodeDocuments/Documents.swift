// The JSON documents with which this node answers reads. docs/reference/cli.md describes them.
import Consensus
import Credentials
import Leases
import Membership
import Model
import NodeCore
import Protocol
import Queues
import Scheduling
import Wire

extension NodeCore {
    /// The answer from the state that this node has applied. Public for drivers, which serve watches.
    /// - Parameter viewer: decides only what a document shows. The caller has checked the permission for the query.
    public func document(_ query: Query, for viewer: Authority = .operator) -> Result<JSONValue, CoterieError> {
        func found(_ document: JSONValue?, _ what: @autoclosure () -> String) -> Result<JSONValue, CoterieError> {
            document.map { .success($0) } ?? .failure(CoterieError(.notFound, "there is no \(what())"))
        }
        switch query {
        case .status: return .success(statusDocument)
        case .members: return .success(membersDocument)
        case .leader: return .success(leaderDocument)
        case .version: return .success(versionDocument)
        case .raft: return .success(raftDocument)
        case .roundTrip(let a, let b): return rtt(a, b)
        case .queues, .localQueues:
            return .success(state.queues.listDocument(waiting: waitingByTube, now: queueTime))
        case .queueTotals: return .success(state.queues.statsDocument())
        case .queue(let tube):
            let use: TubeUse? = state.queues.remembers(tube: tube) ? TubeUse() : nil
            return found(state.queues.statsDocument(tube: tube, use: use, now: queueTime), "tube \(tube)")
        case .queueSettings(let tube):
            let settings: TubeSettings = state.queues.settings(tube: tube) ?? TubeSettings()
            return .success(["tube": .string(tube), "settings": settings.document])
        case .queueJobs(let tube, let wanted, let limit):
            let states: [JobState] = wanted.map { [$0] } ?? JobState.allCases
            return .success(
                state.queues.listDocument(tube: tube, states: states, limit: limit, now: queueTime, workers: workers))
        case .nextJob(let tube, let wanted):
            if let job = state.queues.peekDocument(tube: tube, state: wanted) { return .success(job) }
            return .failure(
                CoterieError(.notFound, "no job is \(wanted?.name ?? "ready, delayed or buried") in \(tube)"))
        case .job(let id): return found(state.queues.peekDocument(job: id), "job \(id)")
        case .jobStatistics(let id): return found(state.queues.statsDocument(job: id, now: queueTime), "job \(id)")
        case .jobOutcome(let id): return found(state.queues.outcomeDocument(job: id), "job \(id)")
        case .elections: return .success(state.leases.listDocument(now: state.milliseconds))
        case .election(let name):
            return .success(state.leases.document(LeaseMachine.electionPrefix + name, now: state.milliseconds))
        case .pods:
            return .success(
                state.scheduling.podListDocument(
                    lastLegacyUID: state.lastLegacyUID, silent: silentNodes, node: nodeForPod))
        case .pod(let name):
            let pod: JSONValue? = state.scheduling.pod(named: name).map {
                state.scheduling.podDocument(
                    $0, lastLegacyUID: state.lastLegacyUID, silent: silentNodes, node: nodeForPod)
            }
            return found(pod, "pod \(name)")
        case .workloads(let kind):
            return .success(
                state.scheduling.workloadListDocument(kind: kind, jobs: heldJobs(of:), revision: revisionName))
        case .workload(let kind, let name):
            let record: WorkloadRecord? = state.scheduling.listedWorkload(WorkloadID(kind: kind, name: name))
            return found(
                record.map { state.scheduling.workloadDocument($0, jobs: heldJobs(of:), revision: revisionName) },
                "\(kind) \(name)")
        case .workloadHistory(let kind, let name):
            let record: WorkloadRecord? = state.scheduling.listedWorkload(WorkloadID(kind: kind, name: name))
            return found(record.map { state.scheduling.historyDocument($0, revision: revisionName) }, "\(kind) \(name)")
        case .volumeClaims: return .success(state.scheduling.volumeClaimListDocument(node: nodeForPod))
        case .volumeClaim(let name):
            return found(state.scheduling.volumeClaimDocument(name, node: nodeForPod), "PersistentVolumeClaim \(name)")
        case .configs(let kind):
            return .success(ReplicatedHostList.hidden(in: state.scheduling.configListDocument(kind)))
        case .config(ReplicatedHostList.reference) where state.hasTunnels,
            .configData(ReplicatedHostList.reference) where state.hasTunnels:
            return found(nil, "ConfigMap \(ReplicatedHostList.reference.name)")
        case .config(let object):
            return found(state.scheduling.configDocument(object), "\(object.kind.rawValue) \(object.name)")
        case .configData(let object):
            return found(state.scheduling.configDataDocument(object), "\(object.kind.rawValue) \(object.name)")
        case .services:
            let list = state.scheduling.serviceListDocument(address: addressOfNode, holders: state.leases.podThatHolds)
            return .success(addingNodeFaults(to: list))
        case .service(let name):
            return found(
                state.scheduling.serviceDocument(name, address: addressOfNode, holders: state.leases.podThatHolds),
                "Service \(name)")
        case .images: return .success(state.scheduling.imageListDocument(architectures: architectures))
        case .gathers: return .success(gatherListDocument(nil, for: viewer))
        case .selectedGathers(let filter): return .success(gatherListDocument(filter, for: viewer))
        case .ownGathers(let filter):
            return .success(["ids": .strings(filter.owner == nil ? [] : gathers(filter).jobs.map(\.id))])
        case .leaf(let pod, let id): return found(leafDocument(pod, of: id, for: viewer), "gather \(id)")
        case .gather(let id): return found(gatherDocument(id, for: viewer), "gather \(id)")
        case .attemptHistory(let id, let withLogs):
            return found(historyDocument(id, withLogs: withLogs, for: viewer), "gather \(id)")
        case .checkpoints(let id, let first, let isSingle):
            return found(checkpointDocument(id, from: first, isSingle: isSingle), "gather \(id)")
        case .scatterRevision(let id):
            return .success(["revision": state.scatter[id].map { JSONValue($0.revision) } ?? .null])
        case .scatterRecord(let id, let segments, let batches):
            return found(scatterRecord(id, segments: segments, batches: batches) { $0 }, "gather \(id)")
        case .credentials:
            return .success(state.credentials.listDocument(at: agreedMinute * 60))
        case .keys:
            let keys = keyRegister.revision > 0 ? keyRegister : options.keys
            return .success(keys?.document ?? ["keys": []])
        case .problems, .metrics, .snapshot, .snapshotPiece, .tubeUse, .reservations, .attempts, .ownArchive, .ownPod,
            .ownHeartbeat, .ownUnkillable, .notice, .ownTraffic, .traffic, .ownFlow, .flows, .storedLogs:
            return .failure(CoterieError(.badInput, "\(query.path) is served by the driver"))
        case .usage, .queueHistory, .runningErrors, .shardTimings:
            return .failure(CoterieError(.badInput, "\(query.path) is measured by the driver"))
        case .podLog, .events: return .failure(CoterieError(.badInput, "\(query.path) can only be watched"))
        }
    }

    public func answerQuery(_ query: Query, for viewer: Authority) -> ClientResponse {
        switch document(query, for: viewer) {
        case .success(let value): .success(value.utf8)
        case .failure(let error): .failure(error)
        }
    }

    private var nodeForPod: (NodeID) -> (name: String, hostIP: String)? {
        let members = membership
        return { id in members.member(id).map { ($0.name, $0.address.hostText) } }
    }

    private var architectures: Set<String> {
        Set(membership.members.compactMap { GossipMeta(decoding: $0.meta)?.architecture }).subtracting([""])
    }

    private func addressOfNode(_ id: NodeID) -> SocketAddress? { membership.member(id)?.address }

    private func role(of id: NodeID) -> String {
        if fenceError != nil, id == options.id { return "fenced" }
        guard let raft else { return "none" }
        if raft.leader == id { return "leader" }
        if raft.configuration.isVoter(id) { return "voter" }
        return raft.configuration.learners.contains(id) ? "learner" : "none"
    }

    private var leaderJSON: JSONValue {
        guard fenceError == nil, let leader = raft?.leader else { return .null }
        return [
            "id": .string(leader.description), "name": .string(displayName(leader)),
            "address": JSONValue(membership.member(leader)?.address.description),
        ]
    }

    private var leaderDocument: JSONValue {
        guard case .object(var members) = leaderJSON else { return .null }
        members.value("term", JSONValue(raft?.term ?? 0))
        return .object(members)
    }

    /// A number that identifies this cluster independently of its name. It is chosen when the cluster is bootstrapped,
    /// and again whenever `coterie recover` or a restore restarts it from an earlier state. Nil before the node belongs
    /// to a cluster.
    public var clusterNumber: UInt64? {
        if lineage != .original { return lineage.rawValue }
        return state.founding == 0 ? nil : state.founding
    }

    private var aliveVoters: Int {
        raft?.configuration.voters.count { $0 == options.id || membership.member($0)?.state == .alive } ?? 0
    }

    /// How many more voters may fail before the cluster stops.
    private var toleratedFailures: Int {
        let voters: [NodeID] = raft?.configuration.voters ?? []
        let working: Int = voters.count { condition(of: $0).countsForQuorum }
        return max(0, working - voters.count / 2 - 1)
    }

    /// How many voters gossip knows to be alive, and how many of them it takes to decide anything.
    private var quorumDocument: JSONValue {
        let voters = raft?.configuration.voters ?? []
        return [
            "alive": JSONValue(aliveVoters), "voters": JSONValue(voters.count),
            "needed": JSONValue(voters.isEmpty ? 0 : voters.count / 2 + 1),
        ]
    }

    private var statusDocument: JSONValue {
        var counts: [MemberState: Int] = [:]
        for member in membership.members { counts[member.state, default: 0] += 1 }
        let queues = state.queues.totals
        let pods = state.scheduling.counts
        let configuration = raft?.configuration
        func names(_ ids: [NodeID]?) -> JSONValue { .array((ids ?? []).map { .string(displayName($0)) }) }
        return [
            "cluster": [
                "name": .string(options.cluster), "id": JSONValue(clusterNumber.map { hexadecimal($0) }),
                "epoch": JSONValue(lineage.epoch),
            ],
            "node": [
                "id": .string(options.id.description), "name": .string(options.name),
                "address": .string(options.address.description),
                "role": .string(role(of: options.id)), "worker": .bool(options.isWorker),
            ],
            "leader": leaderJSON, "term": JSONValue(raft?.term ?? 0), "commitIndex": JSONValue(raft?.commitIndex ?? 0),
            "appliedIndex": JSONValue(state.appliedIndex), "voters": names(configuration?.voters),
            "learners": names(configuration?.learners), "quorum": quorumDocument,
            "workers": names(configuration?.learners.filter(roster.isWorker)),
            "toleratedFailures": JSONValue(toleratedFailures), "joining": joiningDocument,
            "unhealthy": unhealthyDocument, "replaying": .bool(isReplaying),
            "cordoned": names(
                membership.members.map(\.id).filter {
                    state.scheduling.isCordoned($0) && !state.scheduling.isRetired($0)
                }.sorted()),
            "members": [
                "alive": JSONValue(counts[.alive] ?? 0), "suspect": JSONValue(counts[.suspect] ?? 0),
                "dead": JSONValue(counts[.dead] ?? 0), "left": JSONValue(counts[.left] ?? 0),
            ],
            "queues": [
                "tubes": JSONValue(state.queues.tubeNames.count), "ready": JSONValue(queues.ready),
                "reserved": JSONValue(queues.reserved),
                "delayed": JSONValue(queues.delayed), "buried": JSONValue(queues.buried),
            ],
            "queueMemory": queueMemoryDocument,
            "pods": [
                "running": JSONValue(pods.running), "pending": JSONValue(pods.pending),
                "failed": JSONValue(pods.failed),
            ],
            "workloads": state.scheduling.workloadHealthDocument,
            "claimsWaitFor": JSONValue(state.scheduling.volumeClaims.awaited?.reason),
            "storage": storageFailure.map { .string($0) } ?? .string("ok"), "fenced": fenceDocument,
            "featureLevel": levelDocument, "version": .string(options.version),
        ]
    }

    private var membersDocument: JSONValue {
        let members = membership.members.sorted { ($0.name, $0.id) < ($1.name, $1.id) }
        return [
            "members": .array(
                members.map { member in
                    [
                        "id": .string(member.id.description), "name": .string(member.name),
                        "address": .string(member.address.description), "state": .string(member.state.rawValue),
                        "condition": .string(condition(of: member.id).name),
                        "reason": JSONValue(roster.reason(for: member.id)),
                        "incarnation": JSONValue(member.incarnation),
                        "role": .string(role(of: member.id)), "worker": .bool(isWorker(member.id)),
                        "cordoned": .bool(state.scheduling.isCordoned(member.id)),
                        "tags": .object(
                            member.tags.sorted { $0.key < $1.key }.map { .init($0.key, .string($0.value)) }),
                        "version": .string(member.version),
                        "httpPort": GossipMeta(decoding: member.meta).flatMap {
                            $0.httpPort > 0 ? JSONValue($0.httpPort) : nil
                        } ?? .null,
                        "lacksNftables": .bool(GossipMeta(decoding: member.meta)?.lacksNftables ?? false),
                        "likeSsh": .bool(isolation(of: member).contains(.runsPlainJobs)),
                        "rttMilliseconds": member.rtt.map { .double(Double($0.nanoseconds / 1_000) / 1_000) } ?? .null,
                    ]
                })
        ]
    }

    private var versionDocument: JSONValue {
        [
            "version": .string(options.version), "commit": .null,
            "protocol": ["min": JSONValue(Hello.minimumProtocol), "max": JSONValue(Hello.maximumProtocol)],
            "usableFeatureLevel": JSONValue(usableLevel), "scatterSlots": JSONValue(clusterSlots),
            "unenforced": [
                "cpu": .bool(unenforcedResources.contains(.cpu)),
                "memory": .bool(unenforcedResources.contains(.memory)),
            ],
        ]
    }

    private var raftDocument: JSONValue {
        [
            "term": JSONValue(raft?.term ?? 0), "commitIndex": JSONValue(raft?.commitIndex ?? 0),
            "appliedIndex": JSONValue(state.appliedIndex), "lastIndex": JSONValue(raft?.lastIndex ?? 0),
            "firstIndex": JSONValue((raft?.firstRetained.index ?? 0) + 1),
            "durableIndex": JSONValue(raft?.durableIndex ?? 0),
            "snapshotIndex": JSONValue(raft?.snapshot.index ?? 0), "sessions": JSONValue(state.sessionCount),
            "logMilliseconds": JSONValue(state.milliseconds), "healthScore": JSONValue(membership.healthScore),
        ]
    }

    private func rtt(_ a: String, _ b: String) -> Result<JSONValue, CoterieError> {
        let members = membership.members
        func find(_ name: String) -> GossipMember? { members.first { $0.name == name || $0.id.description == name } }
        guard let first = find(a) else { return .failure(CoterieError(.notFound, "there is no member \(a)")) }
        guard let second = find(b) else { return .failure(CoterieError(.notFound, "there is no member \(b)")) }
        // Each node knows only the round trips of its own pings.
        let other = first.id == options.id ? second : second.id == options.id ? first : nil
        guard let other else {
            return .failure(
                CoterieError(.badInput, "\(options.name) measures only its own round trips", hint: "ask \(a) or \(b)"))
        }
        let milliseconds: JSONValue = other.rtt.map { .double(Double($0.nanoseconds / 1_000) / 1_000) } ?? .null
        return .success(["a": .string(first.name), "b": .string(second.name), "rttMilliseconds": milliseconds])
    }
}

/// The short name of a pod's template: equal templates have equal names, in every cluster and version.
func revisionName(_ template: PodSpec) -> String { hexadecimal(stableHash(template.encoded)) }
