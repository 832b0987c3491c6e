// Takes part in an election that a `Lease` of Kubernetes decides, without a Coterie cluster. ``KubernetesElection`` decides what to do;
// this class asks the API server and watches the time.
import PatternKit
import Client
import EventLoop
import Glibc
import Leases
import Model
import Wire

public final class KubernetesCampaign: Candidate {
    private let loop: EventLoop
    private let api: KubernetesAPI
    private let access: KubernetesAccess
    private let folder: String
    private let name: String
    private let ttl: TimeSpan
    private let report: Report
    private let timer: LoopTimer
    private let expiry: LoopTimer
    private var generator: SeededGenerator
    private var election: KubernetesElection
    private var outage = Outage()
    private var leftHandler: (() -> Void)?

    public private(set) var current: ElectionView?
    public var onChange: (() -> Void)?
    public var blocker: CoterieError? { outage.error(now: loop.now) }

    /// `unique` is added to the holder's name. It distinguishes this pod from an earlier pod with the same name, which
    /// may still believe that it leads.
    public init(
        loop: EventLoop, access: KubernetesAccess, name: String, identity: ProgramIdentity, unique: String,
        ttl: TimeSpan,
        seed: UInt64, report: @escaping Report = reportToStandardError
    ) {
        self.loop = loop
        self.name = name
        self.ttl = ttl
        self.report = report
        api = KubernetesAPI(loop: loop, access: access)
        self.access = access
        folder = "/apis/coordination.k8s.io/v1/namespaces/\(percentEncoded(access.namespace))/leases"
        timer = LoopTimer(loop: loop)
        expiry = LoopTimer(loop: loop)
        generator = SeededGenerator(seed: seed)
        election = KubernetesElection(identity: "\(identity.name)_\(unique)", ttl: ttl, now: loop.now)
    }

    private var path: String { "\(folder)/\(percentEncoded(name))" }

    public func start() { advance() }

    /// Gives the lease back if this pod has it. `done` is called when the server has answered, or after two seconds.
    public func stop(_ done: @escaping () -> Void) {
        let leaveTimer = LoopTimer(loop: loop)
        leftHandler = { [self] in
            leftHandler = nil
            leaveTimer.close()
            for timer in [timer, expiry] { timer.close() }
            api.close()
            done()
        }
        leaveTimer.start(after: .seconds(2)) { [weak self] in self?.leftHandler?() }
        election.leave(now: loop.now)
        show()
        advance()
    }

    public func resign(_ done: @escaping (CoterieError?) -> Void) {
        guard current?.isSelf == true else { return done(CoterieError(.conflict, "this pod does not lead")) }
        election.resign(now: loop.now)
        show()
        advance()
        done(nil)
    }

    public func check(token: UInt64, _ done: @escaping (Result<Bool, CoterieError>) -> Void) {
        // Use a separate connection, because applications may ask while a renewal is in progress on the main one.
        let connection = KubernetesAPI(loop: loop, access: access)
        connection.send("GET", path, timeout: max(ttl / 2, .seconds(1))) { result in
            defer { connection.close() }
            switch result {
            case .success(let answer) where answer.status == 200:
                let record = KubernetesElection.Record(specification: answer.body["spec"])
                done(.success(!record.holder.isEmpty && record.transitions == token))
            case .success(let answer): done(.failure(KubernetesCampaign.refusal(answer)))
            case .failure(let error): done(.failure(error))
            }
        }
    }

    // MARK: - The election

    private func advance() {
        var time = timespec()
        clock_gettime(CLOCK_REALTIME, &time)
        let clock = UInt64(time.tv_sec) * 1_000_000 + UInt64(time.tv_nsec / 1_000)
        if let request = election.act(now: loop.now, clock: clock) { return send(request) }
        if election.hasLeft { leftHandler?() }
        if let due = election.due { timer.start(at: due) { [weak self] in self?.advance() } }
    }

    private func send(_ request: KubernetesElection.Request) {
        func document(_ record: KubernetesElection.Record, _ metadata: JSONValue) -> JSONValue {
            [
                "apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "metadata": metadata,
                "spec": record.specification,
            ]
        }
        // Keep the timeout short enough that a renewal which times out can be retried before the lease ends.
        let timeout = max(ttl / 4, .milliseconds(250))
        let then: (Result<KubernetesAPI.Answer, CoterieError>) -> Void = { [weak self] in self?.answered($0) }
        switch request {
        case .read: api.send("GET", path, timeout: timeout, then: then)
        case .create(let record):
            api.send("POST", folder, body: document(record, ["name": .string(name)]), timeout: timeout, then: then)
        case .write(let record, let version):
            // A patch leaves everything else of the Lease as it is.
            api.send(
                "PATCH", path, type: "application/merge-patch+json",
                body: document(record, ["resourceVersion": .string(version)]), timeout: timeout, then: then)
        }
    }

    private func answered(_ result: Result<KubernetesAPI.Answer, CoterieError>) {
        let answer: KubernetesElection.Answer
        var problem: CoterieError?
        switch result {
        case .success(let reply):
            switch reply.status {
            case 200, 201:
                let version = reply.body["metadata"]?["resourceVersion"]?.stringValue ?? ""
                answer = .lease(KubernetesElection.Record(specification: reply.body["spec"]), version: version)
            case 404: answer = .absent
            case 409: answer = .conflict
            default:
                answer = .failed
                problem = KubernetesCampaign.refusal(reply)
            }
        case .failure(let error):
            answer = .failed
            problem = error
        }
        if let problem {
            if outage.add(problem, now: loop.now) { report("elector: \(problem); tried again") }
        } else if outage.end() {
            report("elector: the API server answers again")
        }
        election.answered(answer, now: loop.now, random: Double.random(in: 0...1, using: &generator))
        show()
        advance()
    }

    private static func refusal(_ answer: KubernetesAPI.Answer) -> CoterieError {
        let message = answer.body["message"]?.stringValue ?? "status \(answer.status)"
        let isRight = answer.status == 401 || answer.status == 403
        return CoterieError(
            isRight ? .notAllowed : .unavailable, "the API server refuses: \(message)",
            hint: isRight
                ? "the pod's account needs the verbs get and patch for this Lease, and create if it is missing" : nil)
    }

    private func show() {
        let now = loop.now
        let led = current?.isSelf == true
        current = election.view(now: now).map { view in
            // Remove the unique suffix from the holder, because applications know pods by their plain names.
            let holder = view.holder.lastIndex(of: "_").map { String(view.holder[..<$0]) } ?? view.holder
            return ElectionView(holder: holder, isSelf: view.isSelf, token: view.token, deadline: view.deadline)
        }
        if led, current == nil, leftHandler == nil { report("elector: leadership is over or unconfirmed") }
        if let current {
            expiry.start(after: max(current.deadline - now, .zero)) { [weak self] in self?.show() }
        } else {
            expiry.stop()
        }
        onChange?()
    }
}
