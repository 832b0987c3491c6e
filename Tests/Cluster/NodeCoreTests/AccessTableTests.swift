// Every kind of request through every door, with names that nearly match. What is right stands here a second time, as
// plain words and shell patterns, and shares no code with `Claim` and `AccessTable`.
import Consensus
import Credentials
import Glibc
import Leases
import Model
import Protocol
import Queues
import ScatterJobs
import Scheduling
import Testing
import Wire

@testable import NodeCore

private let queues = [
    "pages", "page", "pages2", "Pages", "default", "crawl-", "crawl-a", "crawl-a/b", "crawl", "craw1-a", "a", "b",
    "a.b", "a;b", "a+b", "(a)", "$a", "x-crawl-a", "pages/pages", "queue", "election", "jobs", "stats", "peek", "admin",
]
private let elections = ["boss", "bos", "boss2", "Boss", "crawl-a", "queue", "a b", "a/b", "boss/x", "lead"]

/// The words of a request, such as `put pages`, and the request.
private struct Request {
    var verb: String
    var name = ""
    var asked: AccessRequest
}

/// A client's door and what was granted to it, in the words of docs/reference/permissions.md.
private struct Client {
    var authority: Authority
    var grants: [String]
}

/// Jobs are numbered like their queues. Credentials and pods have the grant with their number.
private struct Facts: AccessFacts {
    var texts: [String]

    func claims(of credential: CredentialID) -> [Claim]? {
        Int(exactly: credential.number).flatMap { $0 < texts.count ? try? Claim.list(texts[$0]) : nil }
    }
    func claims(ofPod name: String) -> [Claim] {
        let text = texts.dropFirst(Int(name.dropFirst()) ?? 0).first ?? ""
        return PodSpec(name: name, annotations: [PodSpec.allowAnnotation: text], containers: []).claims
    }
    func claims(ofJob id: String) -> [Claim] { id == "mighty" ? [.admin] : [] }
    func owner(ofPod name: String) -> PodOwner? { ["p0", "p1"].contains(name) ? .gather("g") : nil }
    func tube(ofJob id: UInt64) -> String? { Int(exactly: id).flatMap { $0 < queues.count ? queues[$0] : nil } }
    func owner(ofJob id: String) -> String? { "somebody else" }
}

@Suite struct AccessTableTests {
    @Test func aRetryNeedsWhatThePodsOfTheJobMayDo() {
        func allows(_ id: String, _ grant: String) -> Bool {
            let retry: AccessRequest = .command(.scatter(.init(id, key: 1, .retry(.absent))))
            return AccessTable.verdict(on: retry, by: .credential(CredentialID(0)), Facts(texts: [grant])) == .allowed
        }
        #expect(allows("plain", "pods") && allows("mighty", "admin"))
        #expect(!allows("mighty", "pods") && !allows("mighty", "pods,jobs"))
    }

    // MARK: - The expectation

    private static let uses: [String: Set<String>] = [
        "stats": ["count"], "put": ["count", "put"], "read": ["count", "look"], "work": ["count", "take"],
        "": ["count", "put", "look", "take"], "manage": ["count", "put", "look", "take", "manage"],
    ]

    private static func allows(_ grant: String, _ verb: String, _ name: String) -> Bool {
        let words = grant.split(separator: ":").map(String.init)
        let use = words.count > 2 ? words[2] : ""
        func isNamed() -> Bool {
            // A list of all names is for those who may see all of them.
            name == "*" ? words[1] == "*" : fnmatch(words[1], name, 0) == 0
        }
        switch words[0] {
        case "queue": return uses[use]?.contains(verb) == true && isNamed()
        case "election": return (verb == "observe" || verb == "campaign" && use == "") && isNamed()
        case "members": return verb == "members"
        case "read": return ["members", "see", "count", "observe", "see gather"].contains(verb)
        case "pods": return ["pods", "see gather", "report gather", "dial"].contains(verb)
        case "nodes": return verb == "nodes"
        case "admin": return verb != "tick" && verb != "listen"
        default: return false
        }
    }

    private static func mayDo(_ client: Client, _ request: Request) -> Bool {
        if request.verb == "tick" { return false }
        switch client.authority {
        case .operator: return request.verb != "listen"
        case .credential:
            if ["anybody", "members"].contains(request.verb) { return true }
        case .pod(let pod):
            if ["anybody", "listen"].contains(request.verb) { return true }
            let isOfGather = pod == "p0" || pod == "p1"
            if isOfGather, request.name == "g", request.verb.hasSuffix(" gather") { return true }
            if isOfGather, request.verb == "dial", request.name == "p1" { return true }
        case .queuePort:
            // Its protocol has no such command. The agent itself speaks for closed connections.
            if ["anybody", "return jobs"].contains(request.verb) { return true }
        case .console:
            if request.verb == "anybody" { return true }
        }
        return client.grants.contains { allows($0, request.verb, request.name) }
    }

    // MARK: - Every request

    private static func requests() -> [Request] {
        var all: [Request] = []
        func add(_ verb: String, _ name: String, _ asked: AccessRequest) {
            all.append(Request(verb: verb, name: name, asked: asked))
        }
        func add(_ verb: String, _ name: String, _ command: QueueCommand) { add(verb, name, .command(.queue(command))) }
        func add(_ verb: String, _ name: String, path: String) {
            #expect(throws: Never.self) { add(verb, name, .query(try Query(path: path))) }
        }
        for (number, name) in queues.enumerated() {
            let id = UInt64(number)
            add("put", name, .put([NewJob(tube: name, body: [])]))
            add("take", name, .reserve(tubes: [name], holder: 1, count: 1))
            add("take", name, .reserveAhead(tubes: [name], holder: 1, count: 1))
            add("take", name, .reserveJob(id: id, holder: 1))
            add("take", name, .delete(id: id, lease: nil))
            add("take", name, .delete(id: id, lease: 7))
            add("take", name, .release(id: id, lease: 7, priority: 0, delayMilliseconds: 0))
            add("take", name, .bury(id: id, lease: 7, priority: 0))
            add("take", name, .touch(id: id, lease: 7))
            add("take", name, .kick(tube: name, count: 1))
            add("take", name, .kickJob(id: id))
            add("manage", name, .pause(tube: name, milliseconds: 1))
            add("manage", name, .purge(tube: name))
            add("manage", name, .cancel(id: id))
            add("put", name, .putAwaited(NewJob(tube: name, body: [])))
            add("put", name, .pipeline([.put([NewJob(tube: name, body: [])])]))
            add("take", name, .pipeline([.reserve(tubes: [name], holder: 1, count: 1), .delete(id: id, lease: 7)]))
            add("take", name, .complete(id: id, lease: 7, result: []))
            add("take", name, .fail(id: id, lease: 7, JobFailure(exitCode: 1, reason: ""), delayMilliseconds: nil))
            add("take", name, .giveBack(id: id, lease: 7, delayMilliseconds: 0))
            add(
                "take", name,
                .interrupt(id: id, lease: 7, JobFailure(exitCode: nil, reason: "cut"), delayMilliseconds: 0))
            add("manage", name, .setTube(name: name, settings: [:]))
            let path = name.replacing("/", with: "%2F")
            add("count", name, path: "queues/\(path)")
            add("count", name, path: "queues/\(path)?x=1")
            add("look", name, path: "queues/\(path)/peek")
            add("look", name, path: "/queues//\(path)/peek/buried")
            add("look", name, path: "jobs/\(number)")
            add("look", name, path: "jobs/\(number)/outcome")
            add("count", name, path: "queues/\(path)/jobs/buried/5")
            add("count", name, path: "queues/\(path)/settings")
            add("count", name, path: "jobs/\(number)/stats")
            add("count", name, .queueQuery(.statsTube(name)))
            add("count", name, .queueQuery(.statsJob(id)))
            add("look", name, .queueQuery(.peek(id)))
            add("look", name, .queueQuery(.peekNext(tube: name, state: .ready)))
        }
        for name in elections {
            let key = "election/" + name
            add("campaign", name, .command(.lease(.acquire(key: key, holder: "h", info: [:], ttlMilliseconds: 1_000))))
            add("campaign", name, .command(.lease(.renew(key: key, token: 1))))
            add("campaign", name, .command(.lease(.release(key: key, token: 1))))
            add("observe", name, .command(.lease(.check(key: key, token: 1))))
            add("observe", name, path: "elections/" + name.replacing("/", with: "%2f"))
        }
        for path in ["queues", "queue-stats", "%71ueues"] { add("count", "*", path: path) }
        add("count", "*", .queueQuery(.stats))
        add("count", "*", .queueQuery(.listTubes))
        add("observe", "*", path: "elections")
        for path in ["version", "leader"] { add("anybody", "", path: path) }
        add("anybody", "", .command(.endSession))
        add("anybody", "", .command(.queue(.releaseHolder(5))))
        add("return jobs", "", .command(.queue(.releaseHolder(ConnectionHolders(run: 5).holder(ofConnection: 1)))))
        add("return jobs", "", .command(.queue(.releaseHolder(ContainerHolder.number(hash: 5)))))
        add("members", "", path: "members")
        for path in [
            "status", "pods", "pods/web", "workloads/Deployment/x", "gathers", "rtt/a/b", "raft", "metrics", "traffic",
            "traffic/here",
        ] {
            add("see", "", path: path)
        }
        for path in ["events?follow=1", "logs/p3", "status", "pods"] { add("see", "", path: path) }
        for path in ["snapshot", "snapshot/1/0", "credentials", "%73napshot"] { add("admin", "", path: path) }
        add("report gather", "g", path: "logs/p1")
        // This pod may submit jobs.
        add("pods", "", path: "logs/p2")
        add("members", "", path: "problems")
        for id in ["g", "g2"] {
            add("see gather", id, path: "gathers/\(id)")
            add("report gather", id, .command(.scheduling(.updateGather(id: id, progress: GatherProgress()))))
            add(
                "report gather", id,
                .command(.scheduling(.finishGather(id: id, state: .succeeded, progress: GatherProgress()))))
        }
        let node = NodeID(high: 1, low: 1)
        let pod = PodSpec(name: "x", containers: [])
        let workload = WorkloadID(kind: "Deployment", name: "x")
        for command: SchedulingCommand in [
            .createPods([pod], owner: nil), .applyPods([pod], owner: nil), .deletePods(["x"]),
            .deleteOwned(.gather("g")), .createGather(GatherDefinition(id: "g"), pods: [pod]), .cancelGather(id: "g"),
            .forgetGather(id: "g"), .workload(.apply(WorkloadDefinition(id: workload, replicas: 1, template: pod))),
            .workload(.scale(workload, replicas: 2)), .workload(.undo(workload)), .workload(.restart(workload)),
        ] { add("pods", "", .command(.scheduling(command))) }
        for command: SchedulingCommand in [.cordon(node, true), .drain(node)] {
            add("nodes", "", .command(.scheduling(command)))
        }
        for command: SchedulingCommand in [
            .bind([]), .explain([]), .report([]), .nodeGone(node), .nodeDown(node), .nodeSilent(node, sparing: []),
            .retire(node, forget: false),
            .workload(.take(WorkloadStep(id: workload, number: 1))),
        ] { add("admin", "", .command(.scheduling(command))) }
        for verb in ["transfer", "remove", "leave", "stop", "cordon", "drain", ""] { add("nodes", "", .order(verb)) }
        for verb in ["credential-key", "replacement-key", "login-token"] { add("admin", "", .order(verb)) }
        add("admin", "", .command(.credential(.revoke(CredentialID(1)))))
        add("admin", "", .command(.lease(.renew(key: "other/boss", token: 1))))
        add("tick", "", .command(.tick))
        add("tick", "", .command(.level(.raise(2))))
        add("nodes", "", .command(.level(.hold(true))))
        add("listen", "", .listen)
        for name in ["p1", "p5"] { add("dial", name, .dial(pod: name)) }
        add("pods", "", .exec(pod: "p1"))
        add("pods", "", .forward(pod: "p1"))
        return all
    }

    private static let roles = [
        "reader": ["read", "queue:*:read"], "submitter": ["read", "queue:*:read", "queue:*:put"],
        "operator": ["read", "queue:*:manage", "election:*", "pods", "nodes"], "admin": ["admin"],
        "runner": ["read", "jobs"],
    ]

    @Test func everyRequestThroughEveryDoorIsJudgedAsThePageSays() throws {
        var grants: [[String]] = [["members"], ["read"], ["pods"], ["nodes"], ["admin"], ["queue:a", "election:boss"]]
        for name in queues + ["*", "crawl-*", "p*"] {
            for use in ["", ":stats", ":put", ":work", ":read", ":manage"] { grants.append(["queue:\(name)\(use)"]) }
        }
        for name in elections.filter({ !$0.contains(" ") }) + ["*", "boss*"] {
            grants += [["election:\(name)"], ["election:\(name):observe"]]
        }
        for role in Role.allCases {
            let words = try #require(AccessTableTests.roles[role.rawValue])
            #expect(Set(role.claims.map(\.description)) == Set(words))
            grants.append(words)
        }
        // A pod without an annotation, and two of a gather.
        let facts = Facts(texts: grants.map { $0.joined(separator: ", ") })
        var clients = [
            Client(authority: .operator, grants: []), Client(authority: .queuePort, grants: ["queue:*:manage"]),
            Client(authority: .console, grants: ["read"]),
        ]
        for (number, words) in grants.enumerated() {
            clients.append(Client(authority: .credential(CredentialID(UInt64(number))), grants: words))
            clients.append(Client(authority: .pod("p\(number)"), grants: words))
        }
        var counts = (allowed: 0, refused: 0)
        let requests = AccessTableTests.requests()
        for client in clients {
            for request in requests {
                let isAllowed = AccessTable.verdict(on: request.asked, by: client.authority, facts) == .allowed
                guard isAllowed == AccessTableTests.mayDo(client, request) else {
                    Issue.record("\(client) is \(isAllowed ? "allowed" : "refused"): \(request)")
                    return
                }
                if isAllowed { counts.allowed += 1 } else { counts.refused += 1 }
            }
        }
        #expect(counts.refused >= 100_000 && counts.allowed >= 10_000, "\(counts)")
    }

    @Test func aCredentialThatIsGoneAllowsNothing() {
        let facts = Facts(texts: [])
        for request in AccessTableTests.requests() where request.verb != "anybody" {
            let verdict = AccessTable.verdict(on: request.asked, by: .credential(CredentialID(9)), facts)
            #expect(verdict != .allowed, "\(request)")
        }
    }

    /// Whoever has stolen the old issuing key can compute a key for every id, also for those that came later.
    @Test func aReplacedIssuingKeyOpensNothingForLaterCredentials() throws {
        var state = ReplicatedState()
        let credential = Credential(
            id: CredentialID(1), name: "", allow: ["admin"], created: 1, expires: 100, issuer: "new")
        #expect(state.credentials.apply(.create(credential), now: 0) == .done)
        let me = NodeID(high: 1, low: 1)
        let core = try NodeCore(
            options: NodeOptions(
                cluster: "c", id: me, name: "n", address: .loopback(port: 7_630), expect: 1, startCounter: 1),
            recovery: NodeRecovery(
                log: .founding(RaftConfiguration(voters: [me])), isVirgin: false, promise: nil, state: state.encoded),
            generator: SeededGenerator(seed: 1), now: .zero)
        #expect(core.refusal(of: CredentialID(1), issuedBy: "new") == nil)
        #expect(core.refusal(of: CredentialID(1), issuedBy: "old")?.code == .notAllowed)
    }

    /// Else whoever may apply pods could give himself every right by way of a pod.
    @Test func nobodyGivesAPodMoreThanHeHas() {
        let facts = Facts(texts: ["pods, queue:a*"])
        func verdict(_ annotation: String) -> Verdict {
            let pod = PodSpec(name: "x", annotations: [PodSpec.allowAnnotation: annotation], containers: [])
            let seed = WorkloadDefinition(id: WorkloadID(kind: "WorkQueue", name: "x"), replicas: 1, template: pod)
            let verdicts = [SchedulingCommand.applyPods([pod], owner: nil), .workload(.apply(seed))].map {
                AccessTable.verdict(on: .command(.scheduling($0)), by: .credential(CredentialID(0)), facts)
            }
            #expect(verdicts[0] == verdicts[1], "the template of a workload needs what its pods need")
            return verdicts[0]
        }
        #expect(verdict("queue:a") == .allowed)
        #expect(verdict("queue:ab*:put") == .allowed)
        for more in ["queue:*", "queue:a*:manage", "queue:b", "election:a", "admin", "queue:a,read"] {
            #expect(verdict(more) != .allowed, "\(more)")
        }
    }

    @Test func aRefusalSaysWhatToAddToTheManifest() {
        let put = AccessRequest.command(.queue(.put([NewJob(tube: "pages", body: [])])))
        guard case .refused(let error) = AccessTable.verdict(on: put, by: .pod("p0"), Facts(texts: ["read"])) else {
            Issue.record("allowed")
            return
        }
        #expect(error.code == .notAllowed)
        #expect(error.hint == "add to metadata.annotations: coterie.internal/allow: \"queue:pages:put\"")
    }
}
