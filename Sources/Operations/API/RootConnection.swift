// Asks the root of a running scatter job which shards are running, and tells it to cancel individual shards.
import Client
import EventLoop
import Model
import ScatterClient
import ScatterCore
import ScatterJobs
import Wire

/// A connection to a job's root. Use it from one task at a time, and close it afterwards.
package final class RootConnection {
    /// How long to wait for a job that has no root. A replacement for a lost root needs some seconds to start.
    private static let timeout: TimeSpan = .seconds(30)
    private static let answerTimeout: TimeSpan = .seconds(5)
    /// The maximum number of shard ranges in a request, which keeps the request below the size limit of a message.
    private static let rangeLimit: Int = 10_000

    private let client: ClusterClient
    private let handle: JobHandle
    private let changed = LoopCondition()
    private var stream: RawStream?
    private var answers: [Inspection.Answer] = []

    package init(_ api: ClusterAPI, _ handle: JobHandle) { (client, self.handle) = (api.client, handle) }

    package func close() {
        stream?.close()
        stream = nil
        changed.signal()
    }

    /// The running attempts, by shard. Waits for a root that is being replaced.
    package func running(_ request: Inspection.Request = .absent) async throws(CoterieError) -> [ShardActivity] {
        let began: MonotonicTime = handle.loop.now
        while true {
            if let running = try await tryRunning(request) { return running }
            try await pause(since: began)
        }
    }

    /// The running attempts; nil if the root does not answer at present.
    func tryRunning(_ request: Inspection.Request) async throws(CoterieError) -> [ShardActivity]? {
        // No shard runs after the job has ended, or before its first root has started. `run` counts the job's retries,
        // and `epoch` rises with each retry and each new root, so the two are equal until a root has started.
        guard !handle.job.state.isTerminal, handle.job.epoch > handle.job.run else { return [] }
        return try await ask(.request(request))?.flatMap(\.running)
            .sorted { ($0.shard, $0.attempt) < ($1.shard, $1.attempt) }
    }

    /// Cancels these shards, and returns those that the job's record then shows as cancelled.
    /// - Parameter onlyWaiting: do not cancel shards that are already assigned to a leaf.
    package func cancel(_ shards: [Int], onlyWaiting: Bool = false) async throws(CoterieError) -> [Int] {
        if let unknown = shards.first(where: { !(0..<handle.job.shardCount).contains($0) }) {
            throw CoterieError(
                .notFound, "gather \(handle.id) has no shard \(unknown)",
                hint: "it has \(handle.job.shardCount), numbered from 0")
        }
        let all: [Int] = Set(shards).sorted()
        let began: MonotonicTime = handle.loop.now
        var open: [Int] = all.filter { !handle.job.isSettled($0) }
        // Repeat the request until the job's record shows the shards as finished, because a root may end before it has
        // committed the cancellation.
        while !open.isEmpty, !handle.job.state.isTerminal {
            var request = ShardSet()
            for range in ShardSet(open).ranges.prefix(RootConnection.rangeLimit) { request.insert(range) }
            let spared: ShardSet? = try await ask(.cancel(request, onlyWaiting: onlyWaiting))?.last?.spared
            try await pause(since: began)
            open.removeAll { handle.job.isSettled($0) || spared?.contains($0) == true }
        }
        let reader = ResultReader(handle, follows: false)
        var cancelled: [Int] = []
        for shard in all where handle.job.failed.contains(shard) {
            if try await reader.result(of: shard)?.head.state == .cancelled { cancelled.append(shard) }
        }
        return cancelled
    }

    private func pause(since began: MonotonicTime) async throws(CoterieError) {
        guard handle.loop.now - began < RootConnection.timeout else {
            let blocker: String = handle.job.status.waiting
            throw CoterieError(
                .unavailable,
                "the root of gather \(handle.id) " + (blocker.isEmpty ? "does not answer" : "waits: \(blocker)"),
                hint: "see: coterie gather show \(handle.id)")
        }
        await handle.loop.sleep(.milliseconds(100))
        try await handle.refresh()
    }

    /// Sends a request to the root. Nil if there is no root, or its answer is incomplete.
    private func ask(_ request: Inspection) async throws(CoterieError) -> [Inspection.Answer]? {
        try handle.checkOpen()
        if stream == nil { try await connect() }
        guard let stream else { return nil }
        answers = []
        stream.write(GatherMessage.inspection(request).encoded)
        var (heard, count): (MonotonicTime, Int) = (handle.loop.now, 0)
        while self.stream != nil, answers.last?.isLast != true, handle.loop.now - heard < RootConnection.answerTimeout {
            await changed.wait(atMost: .milliseconds(250), on: handle.loop)
            try handle.checkOpen()
            if answers.count > count { (heard, count) = (handle.loop.now, answers.count) }
        }
        if answers.last?.isLast == true { return answers }
        close()
        return nil
    }

    private func connect() async throws(CoterieError) {
        stream = try await client.dialRoot(of: handle.id, timeout: .seconds(1))
        stream?.readGatherMessages(
            limit: 4 * GatherLimits.messageBytes, onMessage: { [weak self] in self?.received($0) },
            onEnd: { [weak self] in self?.close() })
    }

    private func received(_ message: GatherMessage) {
        guard case .inspection(.answer(let answer)) = message else { return }
        answers.append(answer)
        changed.signal()
    }
}
