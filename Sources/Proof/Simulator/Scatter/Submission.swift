// The simulated clients that submit scatter jobs, one after another. A client creates a job, feeds it its input, reads
// and acknowledges its results, and deletes it. It retries a failed job until the job succeeds or the cluster refuses
// the retry. A refusal is legitimate only if the cluster has dropped results to make room for that job's own data. Now
// and then a client cancels the job or deletes its root pod.
import Model
import ScatterCore
import ScatterJobs
import Scheduling

final class Submission {
    /// The shards of this command take a few milliseconds, so leaves fetch many shards in advance.
    static let quickCommand: String = "quick"

    enum Stage { case creating, feeding, reading, deleting }

    /// Simulates one command that reads a job's results: `gather attach` or `gather result`. `run` is the job's retry
    /// count when the reader started. The job may be retried while the reader is still reading.
    struct Reader {
        var cursor: ResultCursor
        let run: Int
        let isFromStart: Bool
        var count = 0
        /// The shards whose successful result the reader has got.
        var done: Set<Int> = []
        var acknowledged: Int
    }

    /// The submitter's copy of the job's record, which it updates by polling.
    var job: ScatterJob
    let shards: Int
    /// If set, the submitter does not read the results until the faults are over.
    let isDetached: Bool
    var stage = Stage.creating
    /// `feed` is the part of the input that is sent again until it is answered. `fed` counts the input that was sent
    /// before it.
    var feed: ScatterJobCommand.Feed?
    var fed = (segments: 0, bytes: 0)
    var reader: Reader?
    /// True after the client has acknowledged the whole result, until ``job`` has been read again and shows that.
    var isStale = false

    /// - Parameter meetsFreezes: whether the job may have a single shard, a single leaf, a time limit and a deadline.
    init(
        id: String, owner: String, keepsCheckpoints: Bool = false, meetsFreezes: Bool = false,
        using generator: inout SeededGenerator
    ) {
        let usual: Int = keepsCheckpoints ? 2 + Int(generator.next() % 5) : 10 + Int(generator.next() % 50)
        shards = meetsFreezes && generator.chance(0.2) ? 1 : usual
        isDetached = generator.chance(0.25)
        let spec = ScatterGatherSpec(
            name: id, leaf: generator.chance(0.4) ? Submission.quickCommand : "slow",
            sharder: generator.chance(0.5) ? .index(shards) : .lines(1),
            parallel: 2 + Int(generator.next() % 2), retries: 1,
            hedge: generator.chance(0.7) ? .off : .after(.milliseconds(80)), unordered: generator.chance(0.4))
        job = ScatterJob(id: id, spec: spec)
        job.owner = owner
        job.spec.sharesSlots = generator.chance(0.8)
        job.spec.streamLeaf = generator.chance(0.25)
        if job.spec.sharesSlots, generator.chance(0.15) { job.spec.resources.cpuMilli = 2_000 }
        if keepsCheckpoints { (job.spec.checkpoint, job.spec.hedge, job.spec.streamLeaf) = ("state", .off, false) }
        if meetsFreezes {
            job.spec.setup = "prepare"
            if generator.chance(0.25) { (job.spec.parallel, job.spec.sharesSlots) = (1, false) }
            if generator.chance(0.7) { job.spec.shardTimeout = .seconds(4) }
            if generator.chance(0.25) { job.spec.deadline = .seconds(12) }
        }
        job.key = generator.next() | 1
        var containers = [ContainerSpec(name: "main", image: "localhost/host")]
        job.rootPod = PodSpec(name: "root", containers: containers, restartPolicy: .never)
        // Some leaves reserve most of a node's memory, so that jobs must take turns on the nodes.
        if generator.chance(0.5) { containers[0].resources.memoryBytes = ScatterScene.memoryBytes / 4 * 3 }
        job.leafPod = PodSpec(name: "leaf", containers: containers, restartPolicy: .onFailure)
    }

    /// Creates a submission for a job whose record is not polled and whose results no ``Reader`` reads.
    init(_ definition: ScatterJob, shards: Int) {
        let containers: [ContainerSpec] = [ContainerSpec(name: "main", image: "localhost/host")]
        self.shards = shards
        isDetached = true
        job = definition
        job.rootPod = PodSpec(name: "root", containers: containers, restartPolicy: .never)
        job.leafPod = PodSpec(name: "leaf", containers: containers, restartPolicy: .onFailure)
    }

    /// Gives the job the option `here`, with which it runs in a directory that all nodes share. The job's owner becomes
    /// the operator, because any other owner would need a user account to run as.
    func shareDirectory() {
        job.owner = ""
        job.spec.here = "/shared"
        job.rootPod?.here = SharedDirectory(path: "/shared", identity: DirectoryIdentity(inode: 2, changed: 1))
        job.leafPod?.here = SharedDirectory(path: "/shared", identity: DirectoryIdentity(inode: 2, changed: 1))
        job.bind(to: SharedDirectory.agentAccount)
    }
}

extension World {
    func submit(_ client: SimulatedClient) throws {
        guard client.active == 0 else { return }
        guard let submission = scatter.submissions[client.index] else {
            let id = "j\(client.index)-\(nextOperation)"
            let owner: String = ScatterScene.owners[client.index % ScatterScene.owners.count]
            let submission: Submission = Submission(
                id: id, owner: owner, keepsCheckpoints: settings.keepsCheckpoints,
                meetsFreezes: !settings.freezes.isEmpty, using: &client.generator)
            // Jobs with `here` belong to the operator. Simulations without faults get no such jobs, because their
            // starvation check covers only the two credentials in `owners`.
            let mayShare: Bool = !settings.isHealthy && !settings.keepsCheckpoints
            if mayShare, settings.hasLongOutages || client.generator.chance(0.25) { submission.shareDirectory() }
            scatter.submissions[client.index] = submission
            scatter.ownerOfJob[submission.job.key] = submission.job.owner
            return
        }
        try advance(submission, of: client)
    }

    func advance(_ submission: Submission, of client: SimulatedClient) throws {
        let job = submission.job
        switch submission.stage {
        case .creating:
            // Without a result, the command is sent again. Any result counts as success: if the job exists already, an
            // earlier unanswered attempt of this client created it.
            ask(client, about: job, .create(job)) { if $0 != nil { submission.stage = .feeding } }
        case .feeding:
            // Sometimes read results before feeding more, because the job's own results may occupy the disk space that
            // its input needs.
            let readsFirst: Bool = settings.isHealthy && isShortOfRoom && client.generator.chance(0.5)
            if readsFirst { try attend(submission, of: client) } else { try feed(submission, of: client) }
        case .reading: try attend(submission, of: client)
        case .deleting:
            ask(client, .scheduling(.forgetGather(id: job.id))) { [scatter, settings] ending in
                guard case .result(.scheduling(let result)) = ending else { return }
                // A conflict means that the job is running again. That can happen if an earlier retry got no answer but
                // was applied after all.
                if result.error?.code == .conflict, settings.chainsJobs { return submission.stage = .reading }
                if result.error?.code == .conflict { throw Violation("gather \(job.id) has ended, and runs again") }
                scatter.submissions[client.index] = nil
                scatter.pipelines[client.index]?.removeAll { $0 === submission }
            }
        }
    }

    /// What a submitter waits for, for failure messages.
    func describe(_ submission: Submission) -> String {
        let id = submission.job.id
        guard let job = oracle.replica.scatterJobs[id] else { return "gather \(id) does not exist" }
        let pods = oracle.replica.pods.filter { $0.owner == .gather(id) }.map { "\($0.name) \($0.status.phase)" }
        return "gather \(id) \(hasAllCopies(job) ? "" : "lacks copies and ")is \(job.state) with pods \(pods), "
            + "\(job.done.count) of \(submission.shards) shards done, its client is \(submission.stage)"
    }

    /// A node that the client can reach, for the data of its job.
    private func contentHost(of client: SimulatedClient) -> Int? {
        let host = Int(client.generator.next() % UInt64(hosts.count))
        return clientReaches(client.index, host) ? host : nil
    }

    private func feed(_ submission: Submission, of client: SimulatedClient) throws {
        if submission.feed == nil {
            var feed = ScatterJobCommand.Feed()
            feed.position = submission.fed.segments
            feed.opens = true
            feed.isLast = true
            if submission.job.spec.sharder.fixedCount == nil, submission.job.chain.input == nil {
                // Choose random sizes, so that segments end in the middle of shards.
                let rest = submission.shards * ScatterScene.shardBytes - submission.fed.bytes
                let size = min(rest, 1 + Int(client.generator.next() % 150))
                guard let host = contentHost(of: client),
                    let blob = try store([:], size: size, as: .input, of: submission.job, through: host)
                else { return }
                var segment = InputSegment()
                (segment.blob, segment.endByte) = (blob, submission.fed.bytes + size)
                segment.endShard = segment.endByte / ScatterScene.shardBytes
                segment.cutByte = segment.endShard * ScatterScene.shardBytes
                (feed.segments, feed.isLast) = ([segment], size == rest)
            }
            submission.feed = feed
        }
        guard let feed = submission.feed else { return }
        ask(client, about: submission.job, .feed(feed)) { result in
            guard let result else { return }
            submission.feed = nil
            submission.fed = (feed.position + 1, feed.segments.last?.endByte ?? 0)
            if feed.isLast { submission.stage = .reading }
            // The job has ended without all its input, so it cannot be retried.
            if result.error != nil { submission.stage = .deleting }
        }
    }

    private func attend(_ submission: Submission, of client: SimulatedClient) throws {
        let job = submission.job
        if !isCalm, !job.state.isTerminal, client.generator.chance(0.03) {
            let command: SchedulingCommand =
                client.generator.chance(0.4) ? .cancelGather(id: job.id) : .deletePods([ScatterPods.rootName(job.id)])
            return ask(client, .scheduling(command)) { _ in }
        }
        if steer(job, through: client) { return }
        // A retry would have no place for its root either.
        if job.state.isTerminal, settings.hang?.cause == .noRoot { return submission.stage = .deleting }
        if job.state.isTerminal, job.state != .succeeded, client.generator.chance(0.2) {
            var retry = ScatterJobCommand.Retry()
            retry.run = job.run
            if settings.keepsCheckpoints, client.generator.chance(0.2) { retry.keepsCheckpoints = false }
            return ask(client, about: job, .retry(retry)) { [scatter] result in
                guard let error = result?.error else { return }
                guard scatter.ledger.mayHaveLostResults(job.id) else { throw Violation("a retry is refused: \(error)") }
                submission.stage = .deleting
            }
        }
        // After the faults, leave the results unread until all their replicas are restored and the job's pods are gone.
        let isTidy =
            job.state == .succeeded && oracle.replica.scatterJobs[job.id].map(hasAllCopies) ?? false
            && !oracle.replica.pods.contains { $0.owner == .gather(job.id) && !$0.isUnkillable }
        let wantsResults: Bool = isShortOfRoom || (isPeaceful ? isTidy : !submission.isDetached)
        let reads = job.revision > 0 && !submission.isStale && wantsResults
        if reads, try read(submission, of: client) { return }
        follow(client, job) { copy in
            guard let copy else { throw Violation("gather \(job.id) was created, and is not found") }
            submission.job = copy
            submission.isStale = false
        }
    }

    /// Reads some results. Returns true if the client has acknowledged results or will delete the job, so that it
    /// should not poll the job's record now.
    private func read(_ submission: Submission, of client: SimulatedClient) throws -> Bool {
        let job = submission.job
        guard let host = contentHost(of: client) else { return false }
        if !isPeaceful, client.generator.chance(0.03) { submission.reader = nil }
        let start = client.generator.chance(0.5) ? job.delivered : 0
        var reader =
            submission.reader
            ?? Submission.Reader(
                cursor: ResultCursor(job, from: start), run: job.run, isFromStart: start == 0, acknowledged: start)
        var isAtEnd = false
        for _ in 0..<(isPeaceful ? 30 : client.generator.next() % 8) {
            var cursor = reader.cursor
            let step = cursor.next(job, isOver: job.state.isTerminal)
            if case .result(let shard, let batch) = step {
                guard try take(shard, in: batch, of: job, &reader, through: host) else { break }
            }
            (reader.cursor, isAtEnd) = (cursor, step == .end)
            if step == .end || step == .wait { break }
        }
        let isWhole = isAtEnd && job.state == .succeeded
        let isLast = isWhole && reader.isFromStart && reader.run == job.run
        if isLast {
            guard reader.done.count == submission.shards else {
                throw Violation("gather \(job.id): a reader gets \(reader.done.count) of \(submission.shards) results")
            }
            try scatter.ledger.checkIsRead(job.id, shards: submission.shards)
            // A job whose results are all acknowledged is not always deleted at once.
            if job.isCollected, isPeaceful || client.generator.chance(0.5) { submission.stage = .deleting }
        }
        let position = reader.cursor.position
        let acknowledges = isWhole ? !job.isCollected : position > reader.acknowledged && client.generator.chance(0.3)
        if acknowledges {
            (reader.acknowledged, submission.isStale) = (position, isWhole)
            scatter.ledger.acknowledge(job.id)
            ask(client, about: job, .deliver(position: position, isWhole: isWhole, run: reader.run))
        }
        submission.reader = isAtEnd ? nil : reader
        return acknowledges || submission.stage == .deleting
    }

    /// Returns false if the result cannot be fetched at present.
    private func take(
        _ shard: Int, in batch: Int, of job: ScatterJob, _ reader: inout Submission.Reader, through host: Int
    ) throws -> Bool {
        let blob = job.results[batch].blobs[0]
        let isThere = canFetch(blob, of: job.key, through: host)
        // The result may be missing because the cluster has released (deleted) it after the submitter last read the
        // job's record. A real reader would read the record again, so check the simulator's own current copy.
        guard isThere || oracle.replica.scatterJobs[job.id]?.results[batch].blobs[0].isReleased == true else {
            return false
        }
        let output = ScatterLedger.Output(shard: shard, value: scatter.values[blob.digest]?[shard])
        let place = reader.isFromStart && reader.run == job.run ? (job.run, reader.count) : nil
        try scatter.ledger.reached(output, of: job.id, at: place)
        reader.count += 1
        guard output.value != nil else { return true }
        guard reader.done.insert(shard).inserted else {
            throw Violation("gather \(job.id): a reader gets the result of shard \(shard) twice")
        }
        if isThere { scatter.ledger.read(shard, of: job.id) }
        return true
    }
}
