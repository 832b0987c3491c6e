// Requests that the agent answers itself, because the core knows neither files nor clocks nor keys: watches, metrics,
// snapshots, keys of credentials. The core still checks the client's permission, as for all other requests.
import Credentials
import Glibc
import Model
import NodeCore
import NodeDocuments
import NodeFiles
import NodePods
import PodCore
import Protocol
import Security
import Transport
import Wire

extension Agent {
    func requested(_ id: RequestID, _ request: ClientRequest, _ authority: Authority) {
        let asked: AccessRequest
        func refuse(_ error: CoterieError) {
            if case .watch = request { clients.end(id, error) } else { clients.respond(id, .failure(error)) }
        }
        do { asked = try AccessRequest(request) } catch { return refuse(error) }
        let serve: (() -> Void)? =
            switch (request, asked) {
            case (.watch, .query(let query)): { self.watches.start(id, query, authority: authority) }
            case (_, .query(let query)): handler(of: query, id, authority)
            case (.admin(let order), _): handler(ofAdminRequest: order, id, authority)
            default: nil
            }
        guard let serve else {
            do throws(CoterieError) {
                return input(.request(id, try prepared(request, by: authority), authority))
            } catch { return refuse(error) }
        }
        if let refusal = decide(asked, authority, from: .request(id)) { refuse(refusal) } else { serve() }
    }

    /// The request with what only the agent can add: a new job's key and owner, and the sealed form of secrets.
    func prepared(_ request: ClientRequest, by authority: Authority) throws(CoterieError) -> ClientRequest {
        let stamped: ClientRequest = try seals.sealing(stampingScatterJob(request, by: authority))
        return try seals.sealingVariables(stamped, level: core.usableLevel, among: core.scatterJobs)
    }

    /// Returns the closure that answers the query after the access check; nil if `NodeCore` answers the query.
    private func handler(of query: Query, _ id: RequestID, _ authority: Authority) -> (() -> Void)? {
        func respond(_ answer: @escaping @autoclosure () -> ClientResponse) -> () -> Void {
            { self.clients.respond(id, answer()) }
        }
        switch query {
        case .problems: return { self.answerProblems(for: id, authority) }
        case .metrics: return respond(.success(self.metricsDocument.utf8))
        case .usage(let parameters): return { self.answerUsage(parameters, for: id) }
        case .queueHistory(let name):
            return respond(.success(self.usage.history.queueDocument(name, now: self.loop.now).utf8))
        case .runningErrors(let gather): return { self.answerRunningErrors(of: gather, for: id, authority) }
        case .shardTimings(let gather): return { self.answerShardTimings(of: gather, for: id) }
        case .tubeUse: return respond(.success(RemoteTubeUse.document(of: self.queueServer.tubeUse).utf8))
        case .reservations(let after):
            return respond(.success(self.core.reservationsDocument(after: after, now: self.loop.now).utf8))
        case .queues: return otherLeader.map { leader in { self.askForQueues(at: leader, id, authority) } }
        case .snapshot: return { self.input(.localRead(self.exports.begin(id))) }
        case .snapshotPiece(let export, let offset): return respond(self.exports.piece(of: export, at: offset))
        case .attempts(let gather, let after, let isLocal):
            let parameters = AttemptRequest(gather: gather, after: after)
            return { self.findAttempts(parameters, isLocal: isLocal, for: id, authority) }
        case .ownArchive(let digest): return respond(self.ownArchive(digest, of: authority))
        case .ownPod: return respond(self.ownPod(of: authority))
        case .ownHeartbeat: return respond(self.ownPod(of: authority, note: self.pods.noteHeartbeat))
        case .ownUnkillable(let container):
            return respond(self.ownPod(of: authority) { self.pods.noteUnkillable(in: $0, container: container) })
        case .notice(let container, let kind, let text):
            return respond(
                self.ownPod(of: authority) { self.pods.note(kind, of: $0, container: container, text: text) })
        case .ownTraffic(let report):
            return respond(self.ownPod(of: authority) { self.traffic.add(report, of: $0, now: self.loop.now) })
        case .traffic(let isLocal): return { self.findTraffic(isLocal: isLocal, for: id) }
        case .ownFlow(let container, let account):
            return respond(self.ownPod(of: authority) { self.note(account, of: $0, container: container) })
        case .flows(let scope): return { self.findFlows(scope, for: id) }
        case .storedLogs(let parameters): return { self.queryLogs(parameters, for: id, authority) }
        default: return nil
        }
    }

    /// Returns the closure that handles the admin request after the access check; nil if `NodeCore` handles it.
    private func handler(ofAdminRequest order: JSONValue, _ id: RequestID, _ authority: Authority) -> (() -> Void)? {
        switch order["verb"]?.stringValue ?? "" {
        case let verb where TokenRequests.verbs.contains(verb): return { self.tokenRequest(order, id, authority) }
        case "credential-key": return { self.clients.respond(id, self.credentialKey(order)) }
        case "log-level": return { self.clients.respond(id, self.logLevel(order)) }
        case "handover": return { self.answerHandover(order, id) }
        case "save-checkpoints": return { self.saveCheckpoints(for: order, id) }
        case "attempts": return { self.clients.respond(id, self.recordAttempts(order)) }
        case JobPreview.verb: return { self.previewJob(order, id, authority) }
        case "replacement-key": return { self.clients.respond(id, self.replacementKey(order)) }
        case "stop":
            return {
                self.clients.respond(id, .done)
                self.stop(by: order)
            }
        default: return nil
        }
    }

    /// Asks the core whether the client may do this. Returns the reason if not.
    func decide(_ request: AccessRequest, _ authority: Authority, from source: AuditSource) -> CoterieError? {
        // The decision may produce an audit log line. That is an effect of the core, so the effects must be flushed.
        defer { scheduleFlush() }
        return core.decide(request, by: authority, from: source)
    }

    /// Tells a pod the state of its containers, as this node sees it now.
    ///
    /// - Parameter note: called with the pod's name, to record what the pod has reported in its request.
    private func ownPod(of authority: Authority, note: (String) -> Void = { _ in }) -> ClientResponse {
        guard case .pod(let name) = authority else {
            return .failure(CoterieError(.badInput, "only a pod can ask for its own containers"))
        }
        note(name)
        guard let (spec, status) = pods.present(name) else {
            return .failure(CoterieError(.unavailable, "the pod \(name) does not run here"))
        }
        let roles: [String: ContainerRole] = Dictionary(zip(spec.allContainers.map(\.name), spec.roles)) { $1 }
        let relying: [String] = spec.allContainers.filter(\.mayRelyOnLease).map(\.name)
        let update: LeaderHandover? = pods.handover(of: name)
        let containers = status.containers.map { container -> JSONValue in
            let hasEnded: Bool =
                switch container.state {
                case .running: false
                case .waiting: container.lastExit != nil
                case .terminated(let code, _): code != 0
                }
            return [
                "name": .string(container.name), "role": JSONValue(roles[container.name]?.rawValue),
                "running": .bool(container.hasProcess), "down": .bool(update?.isDown(container.name) ?? hasEnded),
                "mayRely": .bool(relying.contains(container.name)),
                "lastExitCode": container.lastExit.map { JSONValue(Int($0.code)) } ?? .null,
                "updating": .bool(update?.containers.contains(container.name) ?? false),
            ]
        }
        let workloads: [JSONValue] = logSource(of: name, pods.lastRecord(of: name)).workloads.map { .string($0) }
        let document: JSONValue = [
            "containers": .array(containers), "workloads": .array(workloads),
            "jobOwner": .string(core.jobOwner(authority)),
        ]
        return .success(document.utf8)
    }

    func address(of source: AuditSource) -> String {
        switch source {
        case .request(let id): clients.address(of: id.connection)
        case .local(let id): queueServer.address(of: id)
        case .stream(let address): address
        }
    }

    // MARK: - Keys and credentials

    /// The time by which credentials are issued and expire.
    var seconds: UInt64 { UInt64(clamping: Int64(time(nil)) - core.wallClockError) }

    /// Generates a new cluster key or credential-issuing key. The answer is a command that contains the encrypted key;
    /// the client then submits that command to the Raft log.
    private func replacementKey(_ order: JSONValue) -> ClientResponse {
        do throws(CoterieError) {
            keys.follow(core.keyRegister)
            var writer = ByteWriter()
            try keys.replacement(order, core.keyRegister, seconds: seconds).encode(into: &writer)
            return .success((["replacement": .string(Base64.encode(writer.bytes))] as JSONValue).utf8)
        } catch { return .failure(error) }
    }

    /// Switches all parts of the agent to the keys of this keyring.
    func use(_ keyring: Keyring) {
        clients.use(keyring)
        peers.keys = keyring.keys
        pods.listeners.use(keyring)
        broker.key = keyring.oldest
        watches.key = keyring.oldest
        do {
            try datagrams.use(keyring)
            try seals.use(keyring)
            try consoleSettings?.renewCertificate(keyring)
        } catch { log(.error, "the cluster's new keys cannot be used: \(error)") }
    }

    /// Computes the key of a credential. The key grants no access until the credential is in the replicated state.
    private func credentialKey(_ order: JSONValue) -> ClientResponse {
        guard let id = order["credential"]?.stringValue.flatMap({ CredentialID(text: $0) }) else {
            return .failure(CoterieError(.badInput, "credential-key needs the id of a credential"))
        }
        do {
            // A renewal needs the record, which the list of credentials leaves out some time after its expiry.
            let record: JSONValue? = core.credential(id).map {
                ["id": .string(id.description), "name": .string($0.name), "allow": .strings($0.allow)]
            }
            let document: JSONValue = [
                "key": .string(try keys.keyring.credential(id).secretText), "seconds": JSONValue(seconds),
                "record": record ?? .null,
            ]
            return .success(document.utf8)
        } catch {
            return .failure(CoterieError(.failed, "no key can be made: \(error)"))
        }
    }

    /// Decides whether a client with this credential may connect. `issuer` names the key from which the credential's
    /// key was derived.
    func admit(_ credential: CredentialID, issuer: String, _ answer: @escaping (CoterieError?) -> Void) {
        let done = { [weak self] (error: CoterieError?) in
            answer(error ?? self?.core.refusal(of: credential, issuedBy: issuer))
        }
        guard let refusal = core.refusal(of: credential, seconds: seconds) else { return done(nil) }
        if refusal.isKnown { return done(refusal.error) }
        if let read = admissions.add((credential, done)) { input(.localRead(read)) }
    }

    /// Admits or refuses the clients that waited for this linearizable read. Returns false if the read had another
    /// purpose.
    func admitted(after read: UInt64, _ error: CoterieError?) -> Bool {
        guard let (clients, next) = admissions.done(read) else { return false }
        if let next { input(.localRead(next)) }
        for (credential, done) in clients { done(error ?? core.refusal(of: credential, seconds: seconds)?.error) }
        return true
    }

    /// Applies changes of the cluster's keys, and ends the connections of credentials that were revoked or have
    /// expired.
    func followAccess() {
        keys.follow(core.keyRegister)
        clients.endStreams { core.refusal(of: $0, seconds: seconds)?.error }
    }

    // MARK: - Documents of other nodes

    /// The address of the leader; nil if that is this node, or unknown.
    private var otherLeader: SocketAddress? {
        guard let leader = core.raft?.leader, leader != directory.id else { return nil }
        return core.membership.member(leader)?.address
    }

    private func askForQueues(at leader: SocketAddress, _ id: RequestID, _ authority: Authority) {
        let own = { [weak self] in _ = self?.input(.request(id, .query(path: Query.localQueues.path), authority)) }
        leaderClient.close(except: [leader])
        // Ask the leader for its local view of the queues. That query is never forwarded, even if another node has
        // become the leader meanwhile.
        leaderClient.client(at: leader, key: watches.key).query(.localQueues) { [weak self] answer in
            guard case .success(let document) = answer else { return own() }
            self?.clients.respond(id, .success(document.utf8))
        }
    }

    /// Stores the shard attempts that the root pod of a gather (a scatter job) reports.
    private func recordAttempts(_ order: JSONValue) -> ClientResponse {
        guard let gather = order["gather"]?.stringValue, let lines = order["lines"]?.stringValue else {
            return .failure(CoterieError(.badInput, "attempts need a gather and lines"))
        }
        do throws(CoterieError) { try attempts.add(lines, of: gather, key: core.scatterJobs[gather]?.key) } catch {
            return .failure(error)
        }
        return .done
    }

    /// Answers with the record of a gather's shard attempts, which is kept by the node that ran the gather's root pod.
    /// If that is not this node, asks the root pod's node, or all live nodes if the pod's location is no longer known.
    private func findAttempts(_ parameters: AttemptRequest, isLocal: Bool, for id: RequestID, _ viewer: Authority) {
        let isWhole: Bool = core.showsStandardError(ofJob: parameters.gather, to: viewer)
        let respond: (JSONValue) -> Void = { [weak self] document in
            guard !isWhole else { return self?.clients.respond(id, .success(document.utf8)) ?? () }
            // Parsing a full answer takes longer than Raft can wait.
            self?.loop.blocking {
                AttemptRecords.withoutStandardError(document).utf8
            } then: {
                self?.clients.respond(id, .success($0))
            }
        }
        let key: UInt64? = core.scatterJobs[parameters.gather]?.key
        let root = core.rootPod(ofGather: parameters.gather).flatMap { locate($0) }
        if let found = attempts.document(parameters.gather, key: key, after: parameters.after),
            root == nil || root == .here
        {
            return respond(found)
        }
        var nodes: [SocketAddress] = []
        if case .node(let address) = root { nodes = [address] }
        if root == nil {
            nodes = core.membership.members.filter { $0.id != directory.id && core.condition(of: $0.id).isReachable }
                .map(\.address)
        }
        guard !isLocal, core.rootPod(ofGather: parameters.gather) != nil else {
            return clients.respond(id, .failure(parameters.unknown))
        }
        let peers = PeerClients(loop: loop, origin: "the root's node", timeout: .seconds(2))
        let query: Query = .attempts(gather: parameters.gather, after: parameters.after, isLocal: true)
        var isFound = false
        peers.query(query, atEach: nodes, key: keys.keyring.oldest) { document in
            guard !isFound else { return }
            isFound = true
            respond(document)
            peers.close()
        } then: { [weak self] in
            if !isFound { self?.clients.respond(id, .failure(parameters.unknown)) }
            peers.close()
        }
    }

    // MARK: - Snapshots

    /// Answers a request for a snapshot. By now, the state includes everything that was committed when the request
    /// arrived.
    func export(for request: RequestID, _ error: CoterieError?) {
        if let error { return clients.respond(request, .failure(error)) }
        guard let exported = core.exportedState else {
            return clients.respond(request, .failure(CoterieError(.noLeader, "this node belongs to no cluster yet")))
        }
        exports.encodes(for: request)
        let image = exported.image
        loop.blocking {
            SnapshotDownloads.Encoded(image)
        } then: { [weak self] encoded in
            guard let self,
                let document = self.exports.keep(encoded, of: exported, for: request, options: self.core.options)
            else { return }
            self.clients.respond(request, .success(document.utf8))
        }
    }
}

extension Agent {
    /// Handles the admin request `stop`. If its field `left` is true, the node has left its cluster, and writes a file
    /// that keeps it from starting again.
    func stop(by order: JSONValue) {
        if order["left"] == .bool(true) {
            do { try LeftFile.write(in: directory.path) } catch { log(.warning, "\(error)") }
        }
        stop {}
    }
}
