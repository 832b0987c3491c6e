// The JSON documents with which this node answers reads. docs/reference/cli.md describes them.
import Consensus
import Credentials
import Leases
import Membership
import Model
import Protocol
import Queues
import Scheduling
import Wire

extension NodeCore {
    /// Whether this node can answer alone. All other reads are linearizable and ask the leader first.
    func isLocal(_ path: String) -> Bool {
        switch path.split(separator: "/").first {
        case "status", "members", "leader", "version", "rtt", "raft": true
        default: false
        }
    }

    /// The document at `path`, from the state that this node has applied. Public for drivers, which serve watches.
    public func document(_ path: String) -> Result<JSONValue, CoterieError> {
        let parts = documentPath(path)
        func missing(_ kind: String, _ name: String) -> Result<JSONValue, CoterieError> {
            .failure(CoterieError(.notFound, "there is no \(kind) \(name)"))
        }
        switch (parts.first, parts.count) {
        case ("status", 1): return .success(statusDocument)
        case ("members", 1): return .success(membersDocument)
        case ("leader", 1): return .success(leaderDocument)
        case ("version", 1): return .success(versionDocument)
        case ("raft", 1): return .success(raftDocument)
        case ("rtt", 3): return rtt(parts[1], parts[2])
        case ("queues", _), ("queue-stats", 1), ("jobs", _):
            if let answer = queueDocument(parts) { return answer }
        case ("elections", 1): return .success(state.leases.listDocument(now: state.milliseconds))
        case ("elections", 2):
            return .success(state.leases.document(LeaseMachine.electionPrefix + parts[1], now: state.milliseconds))
        case ("pods", 1):
            return .success(state.scheduling.podListDocument(lastLegacyUID: state.lastLegacyUID, node: nodeForPod))
        case ("pods", 2):
            guard let pod = state.scheduling.pod(named: parts[1]) else { return missing("pod", parts[1]) }
            return .success(state.scheduling.podDocument(pod, lastLegacyUID: state.lastLegacyUID, node: nodeForPod))
        case ("workloads", 2):
            return .success(state.scheduling.workloadListDocument(kind: parts[1], revision: revision))
        case ("workloads", 3):
            guard let workload = state.scheduling.listedWorkload(WorkloadID(kind: parts[1], name: parts[2])) else {
                return missing(parts[1], parts[2])
            }
            return .success(state.scheduling.workloadDocument(workload, revision: revision))
        case ("workloads", 4) where parts[3] == "history":
            guard let workload = state.scheduling.listedWorkload(WorkloadID(kind: parts[1], name: parts[2])) else {
                return missing(parts[1], parts[2])
            }
            return .success(state.scheduling.historyDocument(workload, revision: revision))
        case ("volumeclaims", 1): return .success(state.scheduling.volumeClaimListDocument(node: nodeForPod))
        case ("volumeclaims", 2):
            return state.scheduling.volumeClaimDocument(parts[1], node: nodeForPod).map { .success($0) }
                ?? missing("PersistentVolumeClaim", parts[1])
        case ("configs", 2...4):
            guard let kind = ConfigReference.Kind(rawValue: parts[1]) else { break }
            if parts.count == 2 { return .success(state.scheduling.configListDocument(kind)) }
            let reference = ConfigReference(kind, parts[2])
            if parts.count == 4, parts[3] != "data" { break }
            let document =
                parts.count == 3
                ? state.scheduling.configDocument(reference) : state.scheduling.configDataDocument(reference)
            return document.map { .success($0) } ?? missing(parts[1], parts[2])
        case ("services", 1):
            return .success(
                state.scheduling.serviceListDocument(address: addressOfNode, holders: state.leases.podThatHolds))
        case ("services", 2):
            return state.scheduling.serviceDocument(
                parts[1], address: addressOfNode, holders: state.leases.podThatHolds
            ).map { .success($0) }
                ?? missing("Service", parts[1])
        case ("images", 1): return .success(state.scheduling.imageListDocument(architectures: architectures))
        case ("gathers", 1): return .success(gatherListDocument)
        case ("gathers", 2): return gatherDocument(parts[1]).map { .success($0) } ?? missing("gather", parts[1])
        case ("scatter", 2...4): return scatterRecord(Array(parts.dropFirst()))
        case ("credentials", 1): return .success(state.credentials.listDocument(at: (minute ?? 0) * 60))
        case ("keys", 1):
            let keys = keyRegister.revision > 0 ? keyRegister : options.keys
            return .success(keys?.document ?? ["keys": []])
        default: break
        }
        return .failure(CoterieError(.badInput, "unknown path \(path)"))
    }

    /// The short name of a pod's template: equal templates have equal names, in every cluster and version.
    private func revision(_ template: PodSpec) -> String { hexadecimal(stableHash(template.encoded)) }

    func answerQuery(_ path: String) -> ClientResponse {
        switch document(path) {
        case .success(let value): .success(value.utf8)
        case .failure(let error): .failure(error)
        }
    }

    private var nodeForPod: (NodeID) -> (name: String, hostIP: String)? {
        let members = membership
        return { id in members.member(id).map { ($0.name, $0.address.hostText) } }
    }

    private func addressOfNode(_ id: NodeID) -> SocketAddress? { membership.member(id)?.address }

    private func role(of id: NodeID) -> String {
        if history.fence != nil, id == options.id { return "fenced" }
        guard let raft else { return "none" }
        if raft.leader == id { return "leader" }
        if raft.configuration.isVoter(id) { return "voter" }
        return raft.configuration.learners.contains(id) ? "learner" : "none"
    }

    private var leaderJSON: JSONValue {
        guard history.fence == nil, let leader = raft?.leader else { return .null }
        return [
            "id": .string(leader.description), "name": .string(displayName(leader)),
            "address": JSONValue(membership.member(leader)?.address.description),
        ]
    }

    private var leaderDocument: JSONValue {
        guard case .object(var members) = leaderJSON else { return .null }
        members.append(.init("term", JSONValue(raft?.term ?? 0)))
        return .object(members)
    }

    /// Which cluster this is, whatever its name: its founding, or the recovery with which its history began anew. Nil before the
    /// node belongs to one.
    public var clusterNumber: UInt64? {
        if lineage != .original { return lineage.rawValue }
        return state.founding == 0 ? nil : state.founding
    }

    private var aliveVoters: Int {
        raft?.configuration.voters.count { $0 == options.id || membership.member($0)?.state == .alive } ?? 0
    }

    /// How many more voters may fail before the cluster stops.
    private var toleratedFailures: Int { max(0, aliveVoters - (raft?.configuration.voters.count ?? 0) / 2 - 1) }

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
                "role": .string(role(of: options.id)),
            ],
            "leader": leaderJSON, "term": JSONValue(raft?.term ?? 0), "commitIndex": JSONValue(raft?.commitIndex ?? 0),
            "appliedIndex": JSONValue(state.appliedIndex), "voters": names(configuration?.voters),
            "learners": names(configuration?.learners), "quorum": quorumDocument,
            "toleratedFailures": JSONValue(toleratedFailures), "joining": joiningDocument,
            "unhealthy": unhealthyDocument,
            "cordoned": names(membership.members.map(\.id).filter { state.scheduling.isCordoned($0) }.sorted()),
            "members": [
                "alive": JSONValue(counts[.alive] ?? 0), "suspect": JSONValue(counts[.suspect] ?? 0),
                "dead": JSONValue(counts[.dead] ?? 0), "left": JSONValue(counts[.left] ?? 0),
            ],
            "queues": [
                "tubes": JSONValue(state.queues.tubeNames.count), "ready": JSONValue(queues.ready),
                "reserved": JSONValue(queues.reserved),
                "delayed": JSONValue(queues.delayed), "buried": JSONValue(queues.buried),
            ],
            "queueMemory": queueMemory.document(used: state.queues.memoryBytes),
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
                        "incarnation": JSONValue(member.incarnation),
                        "role": .string(role(of: member.id)),
                        "cordoned": .bool(state.scheduling.isCordoned(member.id)),
                        "tags": .object(
                            member.tags.sorted { $0.key < $1.key }.map { .init($0.key, .string($0.value)) }),
                        "version": .string(member.version),
                        "httpPort": GossipMeta(decoding: member.meta).flatMap {
                            $0.httpPort > 0 ? JSONValue($0.httpPort) : nil
                        } ?? .null,
                        "rttMilliseconds": member.rtt.map { .double(Double($0.nanoseconds / 1_000) / 1_000) } ?? .null,
                    ]
                })
        ]
    }

    private var versionDocument: JSONValue {
        [
            "version": .string(options.version), "commit": .null,
            "protocol": ["min": JSONValue(Hello.minimumProtocol), "max": JSONValue(Hello.maximumProtocol)],
            "usableFeatureLevel": JSONValue(usableLevel),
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
        func find(_ name: String) -> Member? { members.first { $0.name == name || $0.id.description == name } }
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

/// The segments of a document's path. Permissions and documents must agree on them.
func documentPath(_ path: String) -> [String] { path.split(separator: "/").map { percentDecoded(String($0)) } }

/// Decodes escapes such as `%41` in one path segment. Malformed escapes stay as they are.
func percentDecoded(_ text: String) -> String {
    guard text.utf8.contains(UInt8(ascii: "%")) else { return text }
    var out: [UInt8] = []
    let bytes = Array(text.utf8)
    var i = 0
    while i < bytes.count {
        if bytes[i] == UInt8(ascii: "%"), i + 2 < bytes.count,
            let value = UInt8(String(decoding: bytes[i + 1...i + 2], as: UTF8.self), radix: 16)
        {
            out.append(value)
            i += 3
        } else {
            out.append(bytes[i])
            i += 1
        }
    }
    return String(decoding: out, as: UTF8.self)
}

extension NodeCore {
    // MARK: - Queries of the driver

    /// The node to which a pod is bound; nil if the pod is unbound or unknown.
    public func podNode(_ name: String) -> NodeID? {
        history.fence == nil ? state.scheduling.pod(named: name)?.node : nil
    }

    /// The pods bound to this node, as far as it has applied the log.
    public var ownPods: [PodRecord] { history.fence == nil ? state.scheduling.pods(on: options.id) : [] }

    /// The name of the CronJob to which a pod belongs, if any.
    public func cronJob(of pod: PodRecord) -> String? { state.scheduling.cronJob(of: pod) }

    /// What to do about the volumes on this node's disk, as far as it has applied the log; nil if its log is not the cluster's.
    public func ownVolumes(stored: [VolumeID], wasReset: Bool = false) -> NodeVolumes? {
        guard history.fence == nil, let members = raft?.configuration.members else { return nil }
        return state.scheduling.volumes(on: options.id, stored: stored, wasReset: wasReset) { other in
            if state.scheduling.isRetired(other) { return true }
            guard let member = membership.member(other) else { return !members.contains(other) }
            // This node has taken the other's place.
            return !member.state.isPresent
                && (member.name == options.name || member.address == membership.member(options.id)?.address)
        }
    }

    /// The ports of all members: gossip and streams, consoles, and queues. Those of this node are also listed with a loopback address.
    public var clusterPorts: Set<SocketAddress> {
        var ports = Set([options.httpPort, options.queuePort].map(SocketAddress.loopback))
        for member in membership.members {
            let meta = GossipMeta(decoding: member.meta)
            for port in [member.address.port, meta?.httpPort ?? 0, meta?.queuePort ?? 0] {
                ports.insert(SocketAddress(host: member.address.host, port: port))
            }
        }
        return ports.filter { $0.port > 0 }
    }

    /// All Services, as far as this node has applied the log.
    public var services: ServiceNames { history.fence == nil ? state.scheduling.serviceNames : ServiceNames() }

    private var architectures: Set<String> {
        Set(membership.members.compactMap { GossipMeta(decoding: $0.meta)?.architecture }).subtracting([""])
    }

    /// The values are sealed.
    public func secret(named name: String) -> ConfigObject? { state.scheduling.config(ConfigReference(.secret, name)) }

    /// The image for which a name stands; nil for an unknown name.
    public func image(named name: String) -> ImageRecord? {
        history.fence == nil ? state.scheduling.image(named: name) : nil
    }

    /// All images that have names in the cluster; nil if this node does not know them yet.
    public var images: [ImageRecord]? { history.fence == nil && hasCaughtUp ? state.scheduling.images : nil }

    public func credential(_ id: CredentialID) -> Credential? { state.credentials[id] }

    /// Why the credential opens no door at this time; nil if it does. `isKnown` is false if this node may only be behind.
    public func refusal(of credential: CredentialID, seconds: UInt64) -> (error: CoterieError, isKnown: Bool)? {
        guard let record = state.credentials[credential] else {
            return (AccessTable.invalidCredential, false)
        }
        guard record.isExpired(at: seconds) else { return nil }
        let end = LogTime.seconds(milliseconds: record.expires * 1_000)
        let name = record.name.isEmpty ? "" : " (\(record.name))"
        let error = CoterieError(
            .notAllowed, "the credential \(credential)\(name) expired at \(end)",
            hint: "ask for a new one, made with: coterie credential create")
        return (error, true)
    }

    /// Why a client may not use the credential, although it has a key for it: that key was made with another issuing key than the
    /// credential's. Whoever has stolen a replaced issuing key can make such keys.
    public func refusal(of credential: CredentialID, issuedBy issuer: String) -> CoterieError? {
        guard let record = state.credentials[credential], !record.issuer.isEmpty, record.issuer != issuer else {
            return nil
        }
        return AccessTable.invalidCredential
    }

    /// Which keys the cluster has, as far as this node has applied the log.
    public var keyRegister: KeyRegister { state.credentials.keys }

    /// The frame for a chunk of a snapshot that is sent to a follower; nil if the follower's address is unknown.
    public func snapshotFrame(_ chunk: InstallSnapshot, to: NodeID) -> NodeEffect? {
        guard let member = membership.member(to) else { return nil }
        let envelope = RaftEnvelope(
            group: lineage.rawValue, from: options.id, to: to, message: .installSnapshot(chunk))
        return .peerFrame(.raft, envelope.encoded, to: to, address: member.address)
    }
}

extension NodeCore {
    /// Answers a query of the queue protocol after `localReadReady`. `node` holds the figures that only the driver
    /// knows.
    public func queueAnswer(_ query: BeanstalkSession.Query, node: NodeFigures, by authority: Authority)
        -> BeanstalkSession.Outcome
    {
        switch AccessTable.verdict(on: .queueQuery(query), by: authority, state) {
        case .allowed: break
        case .refused(let error): return .result(.refused(error.code, error.message))
        // After `localReadReady` this node knows all jobs that there are.
        case .unknownJob: return .notFound
        }
        return state.queues.answer(query, node: node, now: queueTime)
    }
}
