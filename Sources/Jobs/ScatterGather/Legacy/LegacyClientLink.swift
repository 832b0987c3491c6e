// The root's connection to one client of a job that is not replicated, which means that its data exists only in the
// root and not in the cluster.
import Model
import ScatterCore
import ScatterJobs

final class LegacyClientLink {
    /// For this long after a client connects, the root reports zero finished shards if it may have replaced an earlier
    /// root. A new root starts counting again. A client of 0.1.0 crashes if a count is lower than one that it received
    /// within the last 20 s, unless the count is zero.
    private static let rateWindow = TimeSpan.seconds(21)

    private weak var job: LegacyClients?
    private let connectedAt: MonotonicTime
    private(set) var channel: GatherChannel?
    private var isKnown = false
    private var fetches = false
    private(set) var detaches = false
    private var sent: UInt64 = 0
    /// The number of result bytes that the client has passed on.
    private(set) var consumed: UInt64 = 0
    private var saidTaken = false
    private var saidResultEnd = false
    private var saidFinal = false

    init(_ job: LegacyClients, _ stream: any GatherStream) {
        (self.job, connectedAt) = (job, job.loop.now)
        channel = GatherChannel(
            stream, loop: job.loop, onMessage: { [weak self] message in self?.received(message) },
            onClosed: { [weak self] _ in
                guard let self else { return }
                channel = nil
                self.job?.gone(self)
            })
        channel?.onDrain = { [weak self] in self?.pump() }
    }

    /// True if the client takes the result and has received all of it.
    func hasAll(_ total: UInt64) -> Bool { isKnown && !detaches && saidResultEnd && consumed >= total }

    private func received(_ message: GatherMessage) {
        guard let job else { return }
        switch message {
        case .clientHello(let fetches, let detaches, let offset) where !isKnown:
            (isKnown, self.fetches, self.detaches, sent, consumed) = (true, fetches, detaches, offset, offset)
            if !fetches { job.feederArrived(self) }
            channel?.send(
                .clientWelcome(
                    instance: job.instance, inputTaken: job.inputTaken, filesTaken: job.hasFiles,
                    inputEnded: job.hasInput))
        case .file, .filesEnd, .input, .inputEnd:
            guard isKnown, !fetches else { return channel?.fail("it sent input without feeding the job") ?? () }
            do { try job.take(message) } catch { job.fail(error.message) }
        case .consumed(let count):
            consumed = max(consumed, min(count, sent))
            job.consumed(by: self)
        case .done: channel?.fail("it is done")
        case .alive: break
        default: channel?.fail("it sent a message that is not for a root")
        }
        pump()
    }

    /// Sends as much as the connection takes: the result, its end, and the end of the job.
    func pump() {
        guard isKnown, let channel, let job else { return }
        if !saidTaken, job.hasInput, !fetches {
            saidTaken = true
            channel.send(.inputTaken)
        }
        while !detaches, !channel.isCongested, sent < job.output.count {
            do {
                let bytes = try job.output.read(at: sent, limit: GatherLimits.chunkBytes)
                sent += UInt64(bytes.count)
                channel.send(.result(bytes))
            } catch { return channel.fail(error.message) }
        }
        guard let end = job.end else { return }
        if !detaches, sent >= end.resultBytes, !saidResultEnd {
            saidResultEnd = true
            channel.send(.resultEnd(end.resultBytes))
        }
        if job.isEndTold, !saidFinal, detaches || hasAll(end.resultBytes) {
            saidFinal = true
            channel.send(.final(end))
        }
    }

    func beat(_ progress: GatherProgress, nodes: [GatherNodeShare]?) {
        guard isKnown, !saidFinal, let job else { return }
        var (progress, nodes) = (progress, nodes)
        if job.mayFollowEarlierRoot, job.loop.now - connectedAt < LegacyClientLink.rateWindow {
            progress.pending += progress.successful + progress.failed + progress.timedOut
            progress.successful = 0
            progress.failed = 0
            progress.timedOut = 0
            nodes = nodes?.map { GatherNodeShare(node: $0.node, done: 0, running: $0.running) }
        }
        channel?.send(.progress(progress))
        if let nodes, !fetches, !detaches { channel?.send(.nodes(nodes)) }
        pump()
    }
}
