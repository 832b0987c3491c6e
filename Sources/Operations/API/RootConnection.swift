// Asks the root of a running job which shards run, and has it cancel single shards.
import Client
import EventLoop
import Model
import ScatterClient
import ScatterCore
import ScatterJobs
import Wire

/// Use it from one task at a time, and close it.
package final class RootConnection {
    /// How long a root may be missing: a successor needs some seconds to start.
    private static let patience: TimeSpan = .seconds(30)
    private static let answerTimeout: TimeSpan = .seconds(5)
    /// Keeps a request below the size of a message.
    private static let rangeLimit: Int = 10_000

    private let client: ClusterClient
    private let handle: JobHandle
    private let changed = LoopCondition()
    private var stream: RawStream?
    private var answers: [Inspection.Answer] = []
    /// Connections in a row that the same root has closed without an answer.
    private var refusals: (epoch: Int, count: Int) = (0, 0)

    package init(_ api: ClusterAPI, _ handle: JobHandle) { (client, self.handle) = (api.client, handle) }

    package func close() {
        stream?.close()
        stream = nil
        changed.signal()
    }

    /// The running attempts, by shard. Waits for a root that is being replaced.
    package func running(_ question: Inspection.Question = .absent) async throws(CoterieError) -> [ShardActivity] {
        let began: MonotonicTime = handle.loop.now
        while true {
            if let running = try await tryRunning(question) { return running }
            try await pause(since: began)
        }
    }

    /// Nil if the root does not answer at present.
    func tryRunning(_ question: Inspection.Question) async throws(CoterieError) -> [ShardActivity]? {
        // Before the first root nothing can run.
        guard !handle.job.state.isTerminal, handle.job.epoch > handle.job.run else { return [] }
        return try await ask(.question(question))?.flatMap(\.running)
            .sorted { ($0.shard, $0.attempt) < ($1.shard, $1.attempt) }
    }

    /// Gives up these shards, and returns those of them that the job's record then has as cancelled.
    /// - Parameter onlyWaiting: spare the shards that a leaf has.
    package func cancel(_ shards: [Int], onlyWaiting: Bool = false) async throws(CoterieError) -> [Int] {
        if let unknown = shards.first(where: { !(0..<handle.job.shardCount).contains($0) }) {
            throw CoterieError(
                .notFound, "gather \(handle.id) has no shard \(unknown)",
                hint: "it has \(handle.job.shardCount), numbered from 0")
        }
        let (all, began): ([Int], MonotonicTime) = (Set(shards).sorted(), handle.loop.now)
        var open: [Int] = all.filter { !handle.job.isSettled($0) }
        // Only the record counts: a root that ends before its commit is asked again.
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
        guard handle.loop.now - began < RootConnection.patience else {
            let obstacle: String = handle.job.status.waiting
            throw CoterieError(
                .unavailable,
                "the root of gather \(handle.id) " + (obstacle.isEmpty ? "does not answer" : "waits: \(obstacle)"),
                hint: "see: coterie gather show \(handle.id)")
        }
        await handle.loop.sleep(.milliseconds(100))
        try await handle.refresh()
    }

    /// Nil if there is no root, or no whole answer.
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
        if answers.last?.isLast == true {
            refusals.count = 0
            return answers
        }
        if self.stream == nil { try noteRefusal() }
        close()
        return nil
    }

    /// A root of an earlier release closes the connection at the first question.
    private func noteRefusal() throws(CoterieError) {
        refusals = (handle.job.epoch, refusals.epoch == handle.job.epoch ? refusals.count + 1 : 1)
        guard refusals.count >= 4 else { return }
        throw CoterieError(
            .conflict,
            "the root of gather \(handle.id) is of an earlier release, which cannot show or cancel a running shard",
            hint: "the logs of its pods: coterie gather logs \(handle.id) --pods")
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
