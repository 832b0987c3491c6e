// The simulated clients that submit chained scatter jobs, which read the results of other jobs (their sources). Each
// client keeps several small jobs that use the result cache. The jobs read either the same few inputs, so that cache
// hits occur, or the results of other jobs. The client refreshes, cancels, retries, acknowledges and deletes these jobs
// at any time.
import Model
import ScatterJobs
import Scheduling

extension World {
    private static let keptJobs: Int = 6
    private static let runningJobs: Int = 3
    private static let inputValues: [UInt64] = Array(1...7)
    private static let leafCommands: [String] = [Submission.quickCommand, "slow"]

    func submitChains(_ client: SimulatedClient) throws {
        guard client.active == 0 else { return }
        let kept: [Submission] = scatter.pipelines[client.index] ?? []
        let running: Int = kept.count { oracle.replica.scatterJobs[$0.job.id]?.state.isTerminal != true }
        if let unsent = kept.first(where: { $0.stage != .reading }), client.generator.chance(0.9) {
            try advance(unsent, of: client)
        } else if !isPeaceful, kept.count < World.keptJobs, running < World.runningJobs, client.generator.chance(0.5) {
            scatter.pipelines[client.index, default: []].append(newChainedJob(of: client, beside: kept))
        } else if let submission = kept.randomElement(using: &client.generator), submission.stage == .reading {
            disturb(submission, of: client, isCrowded: kept.count == World.keptJobs)
        }
    }

    private func newChainedJob(of client: SimulatedClient, beside kept: [Submission]) -> Submission {
        let created: [Submission] = kept.filter { $0.stage != .creating }
        func source(_ probability: Double) -> Submission? {
            client.generator.chance(probability) ? created.randomElement(using: &client.generator) : nil
        }
        let input: Submission? = source(settings.hasUnequalDisks ? 0.7 : 0.3)
        let files: Submission? = source(0.15)
        let after: Submission? = source(0.1)
        var each: [Submission] = []
        if let input, client.generator.chance(0.5) {
            // Join the job whose shards the first source continues, if it is still there.
            each = [input] + created.filter { input.job.chain.isEach && input.job.chain.input?.key == $0.job.key }
        }
        let values: [UInt64] = World.inputValues.shuffled(using: &client.generator).dropLast(
            Int.random(in: 0...3, using: &client.generator))
        let id: String = "j\(client.index)-\(nextOperation)"
        var spec = ScatterGatherSpec(
            name: id, leaf: World.leafCommands[client.generator.chance(0.1) ? 1 : 0], sharder: .lines(1), parallel: 1,
            retries: 1)
        spec.cache = client.generator.chance(0.9)
        spec.refresh = spec.cache && client.generator.chance(0.2)
        spec.environment = client.generator.chance(0.15) ? ["MODE": "other"] : [:]
        spec.fromJob = each.isEmpty ? input?.job.id : nil
        spec.intermediate = settings.hasUnequalDisks && client.generator.chance(0.5)
        spec.eachJobs = each.map(\.job.id)
        spec.shardsAreFiles = !each.isEmpty
        if !each.isEmpty { spec.sharder = .arguments }
        spec.afterJobs = after.map { [$0.job.id] } ?? []
        spec.fileFrom = files.map { [$0.job.id] } ?? []
        var job = ScatterJob(id: id, spec: spec)
        job.key = client.generator.next() | 1
        job.owner = ScatterScene.owners[client.index % ScatterScene.owners.count]
        job.chain.input = input.map { JobSource(id: $0.job.id, key: $0.job.key) }
        job.chain.files = files.map { [JobSource(id: $0.job.id, key: $0.job.key)] } ?? []
        job.chain.isEach = !each.isEmpty
        job.chain.joined = each.dropFirst().map { JobSource(id: $0.job.id, key: $0.job.key) }
        job.chain.after = after.map { [JobSource(id: $0.job.id, key: $0.job.key)] } ?? []
        scatter.ownerOfJob[job.key] = job.owner
        if input == nil { scatter.chains.inputs[job.key] = values }
        return Submission(job, shards: input?.shards ?? values.count)
    }

    /// Cancels, acknowledges, retries or deletes a job at random. After the faults, a job is retried until it succeeds
    /// or the retry is refused, and is deleted once all its stored data is fully replicated.
    private func disturb(_ submission: Submission, of client: SimulatedClient, isCrowded: Bool) {
        guard let job = oracle.replica.scatterJobs[submission.job.id] else { return submission.stage = .deleting }
        // Disturb a source more often while another job needs it, because that case is the most likely to reveal bugs.
        let isNeeded: Bool = !oracle.replica.scatterJobs.dependents(of: job).isEmpty
        switch job.state {
        case .running:
            guard !isPeaceful else { return }
            if client.generator.chance(settings.hasUnequalDisks ? 0.005 : 0.04) {
                ask(client, .scheduling(.cancelGather(id: job.id))) { _ in }
            } else if client.generator.chance(0.02) {
                ask(client, .scheduling(.deletePods([ScatterPods.rootName(job.id)]))) { _ in }
            } else if job.done.firstMissing > job.delivered, client.generator.chance(0.2) {
                acknowledge(job, by: client)
            }
        case .succeeded where isPeaceful: if hasAllCopies(job) { submission.stage = .deleting }
        // Mostly leave intermediate results to the nodes.
        case .succeeded where job.spec.intermediate && !job.hasReleasedResults && client.generator.chance(0.9): break
        case .succeeded:
            if !job.isCollected, client.generator.chance(isNeeded ? 0.5 : 0.1) {
                acknowledge(job, by: client)
            } else if client.generator.chance(isCrowded || isNeeded ? 0.3 : 0.02) {
                submission.stage = .deleting
            }
        default:
            guard isPeaceful || client.generator.chance(0.5) else { return }
            guard isPeaceful || client.generator.chance(0.7) else { return submission.stage = .deleting }
            var retry = ScatterJobCommand.Retry()
            retry.run = job.run
            if client.generator.chance(0.2) { retry.leaf = World.leafCommands.first { $0 != job.spec.leaf } }
            ask(client, about: job, .retry(retry)) { if $0?.error != nil { submission.stage = .deleting } }
        }
    }

    private func acknowledge(_ job: ScatterJob, by client: SimulatedClient) {
        for shard in 0..<job.done.firstMissing { scatter.ledger.read(shard, of: job.id) }
        scatter.ledger.acknowledge(job.id)
        ask(
            client, about: job,
            .deliver(position: job.done.firstMissing, isWhole: job.state == .succeeded, run: job.run))
    }
}
