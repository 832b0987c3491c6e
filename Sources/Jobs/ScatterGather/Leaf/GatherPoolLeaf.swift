// A leaf of a pool, which is a root and leaves that stay up on Kubernetes and run any job. This process waits until the
// pool assigns it a job, and runs a ``GatherLeaf`` for that job until the pool closes the stream. Then it waits for the
// next assignment.
import Client
import EventLoop
import Model
import PatternKit
import ScatterCore

public final class GatherPoolLeaf: SuppliedContainer {
    /// The leaf reconnects after this long without a message. The pool sends a heartbeat every second.
    static let silence = TimeSpan.seconds(10)

    public var onExit: ((Int32) -> Void)?

    private let loop: EventLoop
    private let client: ClusterClient
    /// Parses the command line of a leaf's container.
    private let options: ([String]) throws(CoterieError) -> GatherLeafOptions
    private let report: Report
    private var channel: GatherChannel?
    private var leaf: GatherLeaf?
    private let hasChanged = LoopCondition()
    private var isStopped = false

    public init(
        loop: EventLoop, client: ClusterClient, report: @escaping Report = reportToStandardError,
        options: @escaping ([String]) throws(CoterieError) -> GatherLeafOptions
    ) {
        self.loop = loop
        self.client = client
        self.options = options
        self.report = report
    }

    public func start() throws(CoterieError) {
        loop.spawn { [self] in
            var outage = Outage()
            while !isStopped {
                do throws(CoterieError) {
                    let stream = try await ClusterGatherTransport(loop: loop, client: client).dial(
                        GatherLimits.poolService, timeout: .seconds(30))
                    if outage.end() { report("leaf: the pool answers") }
                    await serve(stream)
                } catch {
                    if outage.add(error, now: loop.now) {
                        report("leaf: cannot reach the pool: \(error.message); trying again")
                    }
                    await loop.sleep(.milliseconds(500))
                }
            }
        }
    }

    public func stop(_ done: @escaping () -> Void) {
        isStopped = true
        dismiss()
        loop.spawn { [self] in
            await untilLeafHasEnded()
            onExit.take()?(0)
            done()
        }
    }

    private func serve(_ stream: any GatherStream) async {
        channel = GatherChannel(
            stream, loop: loop, onMessage: { [weak self] in if case .employ(let words) = $0 { self?.work(words) } },
            onClosed: { [weak self] _ in self?.dismiss() })
        while let channel, !isStopped, channel.silence < GatherPoolLeaf.silence {
            await hasChanged.wait(atMost: .seconds(1), on: loop)
        }
        dismiss()
        // The pool would give this process another job while the last one's command still uses its cores.
        await untilLeafHasEnded()
    }

    private func untilLeafHasEnded() async {
        while leaf != nil { await hasChanged.wait(atMost: .milliseconds(100), on: loop) }
    }

    private func work(_ words: [String]) {
        do throws(CoterieError) {
            let transport = ClusterGatherTransport(loop: loop, client: client)
            leaf = GatherLeaf(loop: loop, options: try options(words), transport: transport, report: report)
            try leaf?.start()
        } catch { report("leaf: \(error)") }
    }

    private func dismiss() {
        leaf?.stop { [self] in
            leaf = nil
            hasChanged.signal()
        }
        channel?.close()
        channel = nil
        hasChanged.signal()
    }
}
