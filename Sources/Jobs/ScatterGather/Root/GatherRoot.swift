// The root of a scatter job. It claims the job, which makes it the job's only valid root. Then it gives the unfinished
// shards to the leaves that ask, commits their results, runs the merge, and ends the job. It holds no state that must
// survive a crash: a successor continues from the job's record. ``RootMachine`` decides about shards and leaves, and
// the ``Dispatcher`` drives it.
import Client
import EventLoop
import JobFiles
import Model
import PatternKit
import ScatterClient
import ScatterCore
import ScatterJobs
import Scheduling

public final class GatherRoot: SuppliedContainer, ProgressSource {
    public var onExit: ((Int32) -> Void)?
    public let heartbeatInterval: TimeSpan? = SilenceRules.heartbeatInterval
    public var activeNotices: ActiveNotices {
        dispatcher?.machine.straggler(now: loop.now).map { [.slowShard: $0] } ?? [:]
    }

    private let loop: EventLoop
    private let options: GatherRootOptions
    private let transport: any GatherTransport
    private let report: Report
    private var scratch = ""
    private var handle: JobHandle?
    private var dispatcher: Dispatcher?
    private var merge: MergeRun?
    /// Leaves that connected before the job was claimed.
    private var early: [any GatherStream] = []
    private var isStopped = false

    public init(
        loop: EventLoop, options: GatherRootOptions, transport: any GatherTransport,
        report: @escaping Report = reportToStandardError
    ) {
        self.loop = loop
        self.options = options
        self.transport = transport
        self.report = report
    }

    public func start() throws(CoterieError) {
        scratch = try makeScratch(in: options.scratch)
        transport.keepListening("leaf", loop: loop, report: report) { [weak self] stream in
            guard let self, !isStopped else { return stream.close() }
            if let dispatcher { dispatcher.accept(stream) } else { early.append(stream) }
        }
        loop.spawn { [self] in
            do throws(CoterieError) {
                if environmentVariable(ScatterJob.probeVariable) != nil { return try await proveDirectory() }
                try await run()
                exit(0)
            } catch {
                guard !isStopped else { return }
                // The job has ended, was deleted, or has a newer root.
                let isSuperseded = error.code == .conflict || error.code == .notFound
                report("root: \(error)")
                let code: Int32 = isSuperseded && options.spec == nil ? 0 : 1
                guard let dispatcher else { return exit(code) }
                dispatcher.saveLogs { [self] in exit(code) }
            }
        }
    }

    /// All that a probe does. It then stays until the leader deletes it, which shows where the root can run.
    private func proveDirectory() async throws(CoterieError) {
        let handle: JobHandle = try await openJob()
        let path: String = environmentVariable("COTERIE_HERE") ?? handle.job.spec.here ?? ""
        let identity: DirectoryIdentity? = await loop.blocking {
            // A directory that this account cannot mark is identified as it is.
            _ = DirectoryIdentity.mark(path)
            return DirectoryIdentity(of: path)
        }
        guard let identity else { throw CoterieError(.failed, "the directory \(path) is gone") }
        try await handle.send(.identifyDirectory(inode: identity.inode, changed: identity.changed))
    }

    private func run() async throws(CoterieError) {
        let handle = try await openJob()
        let claim = try await handle.send(.claim)
        // The claim has failed the job, because too many roots were lost.
        guard claim != .done else { return }
        guard case .created(let epochs) = claim, let epoch = epochs.first.map({ Int($0) }) else {
            throw CoterieError(.failed, "an answer of the wrong kind")
        }
        try await handle.refresh()
        try handle.checkOpen()
        handle.follow()
        if let error = handle.job.unopenedVariableError {
            try await handle.send(.finish(epoch: epoch, JobEnd(.failed, because: "\(error)")))
            return
        }
        let sources: SourceFeed = SourceFeed(handle, epoch: epoch, scratch: scratch) { [transport] in
            transport.backend(for: handle.id)
        }
        if handle.job.awaitsSourceFiles, let failure = try await sources.storeFiles() {
            let end = JobEnd(.failed, because: "\(failure)", cause: SourceFeed.cause(of: failure))
            try await leaveFullDisk()
            try await handle.send(.finish(epoch: epoch, end))
            return
        }
        handle.watchBorrowedData()
        let earlier: AttemptHistory = epoch - handle.job.run > 1 ? try await handle.history() : .absent
        let job = handle.job
        let elapsed = TimeSpan.milliseconds(Int64(clamping: handle.logTime - min(handle.logTime, job.startedAt)))
        let writer = ResultWriter(handle, epoch: epoch)
        let dispatcher = Dispatcher(
            handle, writer: writer, elapsed: elapsed, options: options, scratch: scratch, transport: transport,
            earlier: earlier)
        self.dispatcher = dispatcher
        if job.spec.cache {
            CacheLookup.start(for: dispatcher, writer: writer, backend: transport.backend(for: handle.id))
        }
        if job.chain.input != nil, !job.inputEnded {
            loop.spawn { [weak dispatcher] in
                do throws(CoterieError) { try await sources.feedInput() } catch {
                    dispatcher?.fail("\(error)", cause: SourceFeed.cause(of: error))
                }
            }
        }
        handle.onLoss = { [weak dispatcher] in dispatcher?.fail("\($0)") }
        for stream in early { dispatcher.accept(stream) }
        early = []
        dispatcher.open()
        loop.spawn { [self] in await follow(handle, dispatcher, epoch: epoch) }

        let merge = job.spec.merge.map { MergeRun($0, handle, node: options.node, scratch: scratch) }
        self.merge = merge
        merge?.onFailure = { [weak dispatcher] in dispatcher?.giveUp(because: $0) }
        merge?.onMissingProgram = { [weak self] why in await self?.moveOn(handle, epoch: epoch, because: why) }
        var end = try await dispatcher.end()
        if writer.hasSucceeded { return }
        await handle.awaitInputAfterFailingFast()
        if let merge {
            let limit = job.spec.deadline.map {
                max($0 - elapsed - dispatcher.runningTime, ScatterGatherSpec.mergeGrace)
            }
            try await merge.finish(&end, writer: writer, within: limit)
        }
        try await requireProduct(of: handle, at: &end)
        if end.state == .failed, end.failure?.node == options.node, end.failure?.cause != .misalignedAnswers {
            try await leaveFullDisk()
        }
        guard !isStopped else { return }
        // A leaf that gives up sends only a message text, from which the failure's `cause` is derived. Store that cause
        // as a separate field in the record.
        end.failure = end.failure.map { $0.caused(by: $0.cause) }
        try await handle.send(.finish(epoch: epoch, end))
    }

    /// Fails a job whose only work was discarded. The stored results decide, so those of the cache and of earlier roots
    /// count too.
    private func requireProduct(of handle: JobHandle, at end: inout JobEnd) async throws(CoterieError) {
        guard handle.job.needsProduct, end.state == .succeeded || end.state == .partial,
            handle.job.outputBytes + (merge?.facts?.outputBytes ?? 0) == 0
        else { return }
        do {
            guard let files = try await handle.onlyDiscardedFiles(merge: merge?.facts) else { return }
            (end.state, end.failure) = (.failed, .noProduct(discarding: files))
        } catch {
            try handle.checkOpen()
            (end.state, end.failure) = (.failed, JobEnd(.failed, because: "\(error)").failure)
        }
    }

    /// Fails this root instead of its job if the node's disk is full. The leader then starts the next root elsewhere.
    private func leaveFullDisk() async throws(CoterieError) {
        let disk = FullDisk(
            directory: scratch, node: options.node, job: options.gather, transport: transport, loop: loop)
        guard options.isPlacedByLeader, await disk.mustMove() else { return }
        throw CoterieError(.failed, "the disk of node \(options.node) is full")
    }

    /// Called if the merge command's program is missing on this node. If another node may have the program, marks this
    /// node as unfit and ends this root. The leader then starts the next root on another node.
    private func moveOn(_ handle: JobHandle, epoch: Int, because why: String) async {
        guard options.isPlacedByLeader, let document = try? await transport.gather(handle.id) else { return }
        let places: [String] = PodPlacement(inJob: document).places
        guard handle.job.status.mayMoveMerge(from: options.node, places: places) else { return }
        var unfit = UnfitNode(node: options.node, reason: why, isProven: false)
        unfit.isForMerge = true
        var commit = ScatterJobCommand.Commit()
        commit.epoch = epoch
        commit.status = handle.job.status
        commit.status.unfitNodes.append(unfit)
        if (try? await handle.send(.commit(commit))) != nil { exit(0) }
    }

    /// Passes new input to the dispatcher, until the job ends or has a newer root.
    private func follow(_ handle: JobHandle, _ dispatcher: Dispatcher, epoch: Int) async {
        while (try? await handle.nextChange()) != nil {
            guard handle.job.epoch == epoch else {
                return handle.close(CoterieError(.conflict, "gather \(handle.id) has a newer root"))
            }
            if handle.job.state.isTerminal { return dispatcher.saveLogs { [self] in exit(0) } }
            dispatcher.follow()
        }
    }

    /// Opens or creates the job. There are two cases:
    /// - The command line has only an id. A client has already submitted the job to the cluster.
    /// - The command line has a specification, and a user has applied the pod by hand. The root submits the job itself.
    private func openJob() async throws(CoterieError) -> JobHandle {
        let isNew: Bool =
            if options.spec == nil { false } else {
                try await transport.existingGather(options.gather, loop: loop) == nil
            }
        let handle = JobHandle(
            loop: loop, id: options.gather, backend: transport.backend(for: options.gather), timeout: nil)
        self.handle = handle
        if isStopped { handle.close() }
        if let spec = options.spec, isNew {
            try await handle.create(ScatterJob(id: options.gather, spec: spec))
        }
        try await handle.refresh()
        guard let spec = options.spec else { return handle }
        guard handle.job.has(spec), !handle.job.state.isTerminal else {
            throw CoterieError(
                .conflict, "gather \(options.gather) exists already",
                hint: "remove it: coterie gather delete \(options.gather)")
        }
        if !handle.job.inputEnded {
            loop.spawn { [options] in
                do throws(CoterieError) {
                    try await handle.feed(spec, files: options.files, input: options.input)
                } catch {
                    handle.close(error)
                }
            }
        }
        return handle
    }

    public func stop(_ done: @escaping () -> Void) {
        let end: () -> Void = { [self] in
            exit(143)
            done()
        }
        guard let dispatcher, !isStopped else { return end() }
        dispatcher.prepareToStop(then: end)
    }

    func exit(_ code: Int32) {
        guard !isStopped else { return }
        isStopped = true
        for stream in early { stream.close() }
        dispatcher?.close()
        merge?.kill()
        handle?.close()
        transport.close()
        removeRecursively(scratch)
        let report = onExit
        onExit = nil
        report?(code)
    }
}
