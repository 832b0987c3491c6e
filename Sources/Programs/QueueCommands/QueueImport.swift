// `coterie queue import H:P`: moves all jobs from a beanstalkd server into the cluster, a batch at a time. A batch is
// reserved at the source, so that no worker takes it, and is deleted there only after it is durable in the cluster.
import API
import ArgumentParser
import Client
import CommandKit
import EventLoop
import Glibc
import Model
import Protocol
import Queues
import Wire

struct QueueImport: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "import", abstract: "Move all jobs from a beanstalkd into this cluster.",
        discussion: """
            Ready, delayed and buried jobs keep their tube, priority, time to run and what is left of their delay; jobs that are reserved \
            there stay. Each job is deleted there once it is kept here, so that one may come twice if this is killed, but none is lost. \
            Jobs over their tube's job-size stay there too, and the exit code is 7.

            coterie queue import 127.0.0.1:11300
            """)
    @Argument(help: "HOST:PORT of the beanstalkd.") var source: String
    @OptionGroup(title: GlobalFlags.title) var global: GlobalFlags

    func run() throws {
        let address = try resolveAddress(source, for: "import")
        try Invocation.withClientAndLoop { client, loop in
            let source = try await BeanstalkSource.connect(to: address, loop: loop, timeout: Invocation.options.timeout)
            defer { source.close() }
            let run = ImportRun(source: source, client: client, loop: loop)
            let watchers = try [SIGINT, SIGTERM].map { number in
                try SignalWatcher(loop: loop, signal: number) {
                    if run.isInterrupted { _exit(128 + number) }
                    run.isInterrupted = true
                }
            }
            defer { for watcher in watchers { watcher.close() } }
            do { try await run.moveAll() } catch var error as CoterieError {
                if run.moved > 0 { error.message += "; \(run.moved) jobs were imported before that" }
                throw error
            }
            let moved = run.moved
            let skipped = run.skipped
            Invocation.show(["imported": JSONValue(moved), "skipped": JSONValue(skipped)]) { _ in
                "imported \(moved) jobs from \(address)\n"
            }
            if skipped > 0 { throw Invocation.Exit(code: Model.ExitCode.partial.rawValue) }
        }
    }
}

private final class ImportRun {
    private static let batchJobs = 1_024
    private static let batchBytes = 1 << 20
    /// A job that is buried at the source is put into the cluster with this long delay, so that no worker gets it
    /// before it is buried there too.
    private static let burialDelay: UInt64 = 365 * 86_400_000

    /// A job that this process has reserved at the source.
    private struct Taken {
        var id: UInt64
        var state: JobState
        var size: Int
        var job: NewJob
        var due: MonotonicTime
    }

    private let source: BeanstalkSource
    private let client: ClusterClient
    private let loop: EventLoop
    private let progress = ProgressLine()
    private var tube = ""
    /// The jobs of this tube that were taken and not deleted, without their bodies.
    private var held: [UInt64: Taken] = [:]
    private(set) var moved = 0
    private(set) var skipped = 0
    /// Set to stop after the current batch.
    var isInterrupted = false

    init(source: BeanstalkSource, client: ClusterClient, loop: EventLoop) {
        self.source = source
        self.client = client
        self.loop = loop
    }

    nonisolated(nonsending) func moveAll() async throws {
        let first = try await source.ask(["list-tubes", "reserve-job 0"])
        guard first[0].status == "OK" else { throw source.stranger }
        guard first[1].status != "UNKNOWN_COMMAND" else {
            throw CoterieError(.failed, "that beanstalkd is older than 1.12 and cannot be imported from")
        }
        var watched = "default"
        for name in first[0].items {
            tube = name
            try await source.ask(["use \(name)", "watch \(name)"] + (name == watched ? [] : ["ignore \(watched)"]))
            watched = name
            do { try await moveTube() } catch {
                try? await giveBack()
                throw error
            }
            reportSkipped()
            try await giveBack()
        }
    }

    nonisolated(nonsending) private func moveTube() async throws {
        // Delayed jobs come first, because they turn into ready ones.
        for state in [JobState.delayed, .buried] {
            while let batch = try await takeByPeeking(state) { try await move(batch) }
        }
        var count = 4
        while let batch = try await takeByReserving(count) {
            try await move(batch)
            let largest = max(batch.map(\.size).max() ?? 0, 1)
            count = max(1, min(count * 4, ImportRun.batchJobs, 4 * ImportRun.batchBytes / largest))
        }
        // Take the remaining ready jobs by peeking, because a paused tube serves no reserves.
        while let batch = try await takeByPeeking(.ready) { try await move(batch) }
    }

    // MARK: - At the source

    /// Takes ready jobs with two round trips for all of them. Nil if there are none.
    nonisolated(nonsending) private func takeByReserving(_ count: Int) async throws -> [Taken]? {
        let jobs = try await source.ask(Array(repeating: "reserve-with-timeout 0", count: count))
            .compactMap { reply in reply.id.map { (id: $0, reply: reply) } }
        guard !jobs.isEmpty else { return nil }
        let stats = try await source.ask(jobs.map { "stats-job \($0.id)" })
        return zip(jobs, stats).compactMap { take($0.id, $0.reply, stats: $1, state: .ready) }
    }

    /// Takes jobs with a round trip for each, because only the first job in a state can be seen. Nil if there are none.
    nonisolated(nonsending) private func takeByPeeking(_ state: JobState) async throws -> [Taken]? {
        let peek = "peek-\(state.name)"
        var next = try await source.ask([peek])[0].id
        guard next != nil else { return nil }
        var batch: [Taken] = []
        var bytes = 0
        for _ in 0..<ImportRun.batchJobs {
            guard let id = next, bytes < ImportRun.batchBytes else { break }
            let replies = try await source.ask(["stats-job \(id)", "reserve-job \(id)", peek])
            next = replies[2].id
            guard replies[1].id == id else {
                // The reserve failed, normally because another client took the job first. But if the job exists and is
                // still first in line, fail, because this loop would never end.
                if next == id, replies[1].status != "NOT_FOUND" { throw source.stranger }
                continue
            }
            if let taken = take(id, replies[1], stats: replies[0], state: state) {
                batch.append(taken)
                bytes += taken.size
            }
        }
        return batch
    }

    /// Records a job as held, and returns it with its body. Nil if the job is gone, or is held already and was only
    /// offered again because its time to run had passed.
    private func take(_ id: UInt64, _ reserved: BeanstalkSource.Reply, stats: BeanstalkSource.Reply, state: JobState)
        -> Taken?
    {
        guard held[id] == nil, let priority = stats.number("pri"), let ttr = stats.number("ttr") else { return nil }
        let delay = state == .delayed ? UInt32(clamping: stats.number("time-left") ?? 0) : 0
        var taken = Taken(
            id: id, state: state, size: reserved.size,
            job: NewJob(
                tube: tube, priority: UInt32(clamping: priority),
                ttrMilliseconds: UInt64(UInt32(clamping: ttr)) * 1_000, body: []),
            due: loop.now + .seconds(Int64(delay)))
        held[id] = taken
        taken.job.body = reserved.body[...]
        return taken
    }

    /// Returns the held jobs to their states. Closing the connection would make them all ready.
    nonisolated(nonsending) private func giveBack() async throws {
        let jobs = held.values.sorted { $0.id < $1.id }
        held = [:]
        for taken in jobs {
            let id = taken.id
            let priority = taken.job.priority
            let delay = (max(taken.due - loop.now, .zero).milliseconds + 999) / 1_000
            // Reserve the job again first, because the earlier reservation may have expired.
            try await source.ask([
                "reserve-job \(id)",
                taken.state == .buried ? "bury \(id) \(priority)" : "release \(id) \(priority) \(delay)",
            ])
        }
    }

    private func reportSkipped() {
        guard let largest = held.values.map(\.size).max() else { return }
        skipped += held.count
        let remedy =
            largest > QueueLimits.bodyBytes
            ? "no job-size can exceed \(QueueLimits.bodyBytes)"
            : "import again after: coterie queue set \(shellQuoted(tube)) job-size=\(largest)"
        writeError(
            "coterie: \(held.count) jobs of up to \(largest) bytes are too large for \(tube) and stay at the source (\(remedy))"
        )
    }

    // MARK: - Into the cluster

    nonisolated(nonsending) private func move(_ batch: [Taken]) async throws {
        var rest = batch.filter { $0.size <= QueueLimits.bodyBytes }[...]
        while let first = rest.first {
            var bytes = 0
            let fitting = rest.prefix { taken in
                bytes += taken.size
                return bytes <= ImportRun.batchBytes
            }
            let part = fitting.isEmpty ? [first] : Array(fitting)
            rest = rest.dropFirst(part.count)
            try await store(part[...])
        }
        progress.show("imported \(moved) jobs; now at \(tube)")
        if isInterrupted { throw CoterieError(.interrupted, "the import was interrupted") }
    }

    /// Puts the jobs and deletes them at the source. Those that are too large remain held.
    nonisolated(nonsending) private func store(_ part: ArraySlice<Taken>) async throws {
        let now = loop.now
        let jobs = part.map { taken in
            var job = taken.job
            job.delayMilliseconds =
                taken.state == .buried ? ImportRun.burialDelay : UInt64(max(taken.due - now, .zero).milliseconds)
            return job
        }
        let inserted: [InsertedJob]
        do { inserted = try await QueueAPI(client).put(jobs) } catch {
            guard error.code == .tooLarge else { throw error }
            // The cluster refuses a whole batch if one job is too large. Store each half separately, which isolates the
            // large jobs and keeps the order of the rest.
            guard part.count > 1 else { return }
            try await store(part.prefix(part.count / 2))
            return try await store(part.dropFirst(part.count / 2))
        }
        try await bury(zip(part, inserted).filter { $0.0.state == .buried }.map { ($1.id, $0.job.priority) })
        try await source.ask(part.map { "delete \($0.id)" })
        for taken in part { held[taken.id] = nil }
        moved += part.count
    }

    /// Buries jobs in the cluster. Each is reserved first, because only a reserved job can be buried. Retries those
    /// whose reservation expired in between.
    nonisolated(nonsending) private func bury(_ jobs: [(id: UInt64, priority: UInt32)]) async throws {
        var burials = jobs
        for _ in 0..<5 where !burials.isEmpty {
            let reserved = try await all(burials.map { .reserveJob(id: $0.id, holder: 0) })
            let leased = zip(burials, reserved).compactMap { burial, result -> (UInt64, UInt32, UInt64)? in
                guard case .reserved(let jobs) = result, let job = jobs.first else { return nil }
                return (burial.id, burial.priority, job.lease)
            }
            let buried = try await all(leased.map { .bury(id: $0.0, lease: $0.2, priority: $0.1) })
            burials = zip(leased, buried).filter { $1 == .leaseExpired }.map { job, _ in (job.0, job.1) }
        }
        guard let left = burials.first else { return }
        throw CoterieError(.deadline, "job \(left.id) could not be buried within its time to run")
    }

    /// Sends the commands together, so that they share log entries.
    nonisolated(nonsending) private func all(_ commands: [QueueCommand]) async throws -> [QueueResult] {
        guard !commands.isEmpty else { return [] }
        var results = [Result<StateResult, CoterieError>](repeating: .success(.done), count: commands.count)
        var open = commands.count
        await withCheckedContinuation { (continuation: CheckedContinuation<Void, Never>) in
            for (index, command) in commands.enumerated() {
                client.command(.queue(command)) { result in
                    results[index] = result
                    open -= 1
                    if open == 0 { continuation.resume() }
                }
            }
        }
        return try results.map { result in
            guard case .queue(let answer) = try result.get() else {
                throw CoterieError(.failed, "an answer of the wrong kind")
            }
            if case .refused(let code, let message) = answer { throw CoterieError(code, message) }
            return answer
        }
    }
}
