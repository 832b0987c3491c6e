// What the driver reads from the state that this node has applied, in order to run pods and admit clients.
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
    /// The other nodes that can take over this one's data.
    public var homes: [SocketAddress] { roster.homes.filter { $0 != options.id }.compactMap(membership.address) }

    public func isWorker(_ id: NodeID) -> Bool { roster.isWorker(id) }
    public func givesUpCopies(_ id: NodeID) -> Bool { roster.givesUpCopies(id) }
    public func isUnreached(_ id: NodeID) -> Bool { state.scheduling.has(.unreached, id) }

    /// The node to which a pod is bound; nil if the pod is unbound or unknown.
    public func podNode(_ name: String) -> NodeID? {
        history.fence == nil ? state.scheduling.pod(named: name)?.node : nil
    }

    /// The pods bound to this node, as far as it has applied the log.
    public var ownPods: [PodRecord] { history.fence == nil ? state.scheduling.pods(on: options.id) : [] }

    /// The pods that this node should run. A replay leaves them as they were last published; nil if they never were.
    public var podsToRun: [PodRecord]? { isReplaying ? changes.assignments : ownPods }

    /// Whether a pod has won its leader election, as far as this node has applied the log.
    public func leads(_ pod: PodSpec) -> Bool { pod.leads(state.leases.podThatHolds) }

    /// The ports of a pod for which each of its Services has another pod.
    public func replaceablePorts(of pod: String) -> Set<UInt16> {
        state.scheduling.replaceablePorts(of: pod, holders: state.leases.podThatHolds)
    }

    /// The name of the CronJob to which a pod belongs, if any.
    public func cronJob(of pod: PodRecord) -> String? { state.scheduling.cronJob(of: pod) }

    /// What to do about the volumes on this node's disk, as far as it has applied the log. Nil if the node belongs to
    /// no cluster yet, or is fenced because its log conflicts with the cluster's.
    public func ownVolumes(stored: [VolumeID], wasReset: Bool = false) -> NodeVolumes? {
        guard history.fence == nil, let members = raft?.configuration.members else { return nil }
        return state.scheduling.volumes(on: options.id, stored: stored, wasReset: wasReset) { other in
            if state.scheduling.isRetired(other) { return true }
            guard let member = membership.member(other) else { return !members.contains(other) }
            // The other node also counts as gone if it is down and this node has taken over its name or address.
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

    /// The Secret with this name. Its values are encrypted.
    public func secret(named name: String) -> ConfigObject? { state.scheduling.config(ConfigReference(.secret, name)) }

    /// The image for which a name stands; nil for an unknown name.
    public func image(named name: String) -> ImageRecord? {
        history.fence == nil ? state.scheduling.image(named: name) : nil
    }

    /// All images that have names in the cluster; nil if this node does not know them yet.
    public var images: [ImageRecord]? { history.fence == nil && hasCaughtUp ? state.scheduling.images : nil }

    public func credential(_ id: CredentialID) -> Credential? { state.credentials[id] }

    /// Why the credential gives no access at this time; nil if it is valid. `isKnown` is false if the credential is
    /// unknown here, or its renewal may still be replayed.
    public func refusal(of credential: CredentialID, seconds: UInt64) -> (error: CoterieError, isKnown: Bool)? {
        guard let record = state.credentials[credential] else {
            return (AccessTable.invalidCredential, false)
        }
        guard record.isExpired(at: seconds) else { return nil }
        let end = LogTime.seconds(milliseconds: record.expires * 1_000)
        let name = record.name.isEmpty ? "" : " (\(record.name))"
        let error = CoterieError(
            .notAllowed, "the credential \(credential)\(name) expired at \(end)",
            hint: record.claims.isEmpty
                ? "ask for a new token" : "an admin renews it with: coterie credential renew \(credential)")
        return (error, !isReplaying)
    }

    /// The error if a client's key for this credential was derived from `issuer`, but the credential was created with
    /// another issuing key; otherwise nil. This stops someone who has stolen an old issuing key from deriving keys for
    /// newer credentials.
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
    /// Answers a query of the queue protocol after `localReadReady`. `node` holds the statistics that only the driver
    /// knows.
    public func queueAnswer(_ query: BeanstalkSession.Query, node: NodeStatistics, by authority: Authority)
        -> BeanstalkSession.Outcome
    {
        switch AccessTable.verdict(on: .queueQuery(query), by: authority, state) {
        case .allowed: break
        case .refused(let error): return .result(.refused(error.code, error.message))
        // After `localReadReady` this node is up to date, so an unknown job does not exist.
        case .unknownJob: return .notFound
        }
        return state.queues.answer(query, node: node, now: queueTime)
    }
}
