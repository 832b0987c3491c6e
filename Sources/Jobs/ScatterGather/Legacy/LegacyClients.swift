// The root's side of a job that is not replicated: its data exists only in the root, not in the cluster. The client
// sends input and files to the root and takes the result from it. This class feeds that input to the root's in-process
// job and reads its results, just as a client does with a replicated job. It also reports the progress to the cluster.
// One client feeds the job and takes its result; others only fetch the result.
import EventLoop
import JobFiles
import Model
import PatternKit
import ScatterClient
import ScatterCore
import ScatterJobs
import Wire

/// A file that an older client ships.
struct LegacyFile {
    var path: String
    var isExecutable: Bool
    var content: SpoolFile
}

final class LegacyClients {
    /// What the root expects of the client that feeds the job.
    private enum Attendance {
        /// The root does not wait for a client: either the job has none, or it is detached and its client leaves after
        /// the input.
        case needless
        case awaited
        /// The client has most likely left, because an earlier root had the whole input of this detached job.
        case doubtful
        case givenUp
    }

    /// Called when the root has nothing more to do.
    var onDone: (() -> Void)?
    private var files: [LegacyFile] = []
    let instance: UInt64 = .random(in: 1 ... .max)
    let loop: EventLoop
    let output: SegmentedSpool
    private(set) var (inputTaken, hasFiles, hasInput) = (UInt64(0), false, false)
    /// Set when ``output`` is complete.
    private(set) var end: GatherEnd?
    /// Whether the job's end may be sent to clients, because the cluster has recorded it or did not answer in time.
    private(set) var isEndTold = false
    private(set) var isTellingEnd = false
    /// False once it is known that no earlier root has reported progress to the client.
    private(set) var mayFollowEarlierRoot = true

    private let handle: JobHandle
    private let backend: LocalBackend
    private let options: GatherRootOptions
    private let transport: any GatherTransport
    private let report: Report
    private weak var dispatcher: Dispatcher?
    private var links: [LegacyClientLink] = []
    private weak var feeder: LegacyClientLink?
    private var attendance: Attendance
    private var input = FIFO<[UInt8]>()
    private let changed = LoopCondition()
    private let timeout: LoopTimer
    private var onStopped: (() -> Void)?
    private var isClosed = false

    init(
        _ handle: JobHandle, _ backend: LocalBackend, options: GatherRootOptions, transport: any GatherTransport,
        scratch: String, report: @escaping Report
    ) throws(CoterieError) {
        (self.handle, self.backend, self.options, self.transport, self.report) = (
            handle, backend, options, transport, report
        )
        (loop, output, timeout) = (handle.loop, SegmentedSpool(in: scratch), LoopTimer(loop: handle.loop))
        attendance = options.attached ? .awaited : .needless
        hasFiles = !options.attached
    }

    func attach(_ dispatcher: Dispatcher) {
        self.dispatcher = dispatcher
        transport.keepListening("client", loop: loop, report: report) { [weak self] stream in
            guard let self, !isClosed else { return stream.close() }
            links.append(LegacyClientLink(self, stream))
        }
        waitForClient()
        for step in [feed, collect, tellProgress, askForEarlierRoot] {
            loop.spawn { [self] in
                do throws(CoterieError) { try await step() } catch { if !isClosed { dispatcher.fail(error.message) } }
            }
        }
    }

    /// Welcomes a leaf, and sends it the files.
    func welcome(_ send: (GatherMessage) async -> Void) async throws(CoterieError) {
        await send(.leafWelcome(job: handle.id))
        for file in files {
            var offset: UInt64 = 0
            repeat {
                let bytes: [UInt8] = try file.content.read(at: offset, limit: GatherLimits.chunkBytes)
                offset += UInt64(bytes.count)
                let isLast: Bool = offset >= file.content.count
                await send(.file(path: file.path, executable: file.isExecutable, bytes: bytes, isLast: isLast))
            } while offset < file.content.count
        }
        await send(.filesEnd)
    }

    func copyFiles(to directory: String) throws(CoterieError) {
        for file in try options.files.map({ path throws(CoterieError) in try mountedFiles(below: path) }) ?? [] {
            guard case .bytes(let bytes) = file.source else { continue }
            try writeShippedFile(
                file.entry.path, below: directory, isExecutable: file.entry.mode & 0o111 != 0, bytes, isFirst: true)
        }
        for file in files {
            for offset in stride(from: 0, to: max(file.content.count, 1), by: 1 << 20) {
                let bytes = try file.content.read(at: offset, limit: 1 << 20)
                try writeShippedFile(
                    file.path, below: directory, isExecutable: file.isExecutable, bytes, isFirst: offset == 0)
            }
        }
    }

    private func wait(until condition: () -> Bool) async throws(CoterieError) {
        while !condition() {
            try handle.checkOpen()
            await changed.wait(atMost: .milliseconds(100), on: loop)
        }
    }

    // MARK: - Clients

    func feederArrived(_ link: LegacyClientLink) {
        // The client has lost its connection and opened a new one. The root may not have noticed the loss yet.
        if let feeder, feeder !== link { feeder.channel?.fail("it has connected again") }
        feeder = link
        if options.attached { attendance = link.detaches ? .needless : .awaited }
        timeout.stop()
        if !hasFiles { files = [] }
    }

    func take(_ message: GatherMessage) throws(CoterieError) {
        switch message {
        case .file(let path, let isExecutable, let bytes, _) where !hasFiles:
            if files.last?.path != path {
                guard files.count < GatherLimits.fileCount, isShippable(path) else {
                    throw CoterieError(
                        .badInput, "more than \(GatherLimits.fileCount) files, or an invalid name: \(path)")
                }
                files.append(
                    LegacyFile(path: path, isExecutable: isExecutable, content: try SpoolFile(in: options.scratch)))
            }
            try files.last?.content.append(bytes)
        case .filesEnd: hasFiles = true
        case .input(let bytes) where !hasInput:
            input.append(bytes)
            inputTaken += UInt64(bytes.count)
            if input.count > 16 { feeder?.channel?.pause() }
        case .inputEnd: hasInput = true
        default: break
        }
        changed.signal()
    }

    func fail(_ why: String) { dispatcher?.fail(why) }

    func consumed(by link: LegacyClientLink) {
        if link === feeder, !link.detaches { output.forget(before: link.consumed) }
        changed.signal()
    }

    func gone(_ link: LegacyClientLink) {
        links.removeAll { $0 === link }
        if feeder === link {
            feeder = nil
            waitForClient()
        }
        changed.signal()
    }

    private func waitForClient() {
        guard attendance == .awaited || attendance == .doubtful, !isTellingEnd, !isClosed else { return }
        let span = attendance == .doubtful ? min(options.clientTimeout, .seconds(10)) : options.clientTimeout
        timeout.start(after: span) { [weak self] in
            guard let self else { return }
            report("root: the client is gone")
            if attendance == .doubtful {
                dispatcher?.fail(
                    "the node of the job's root was lost, and its input and files with it: run the scatter again")
            } else {
                dispatcher?.fail("the job's client was gone for \(span)", cancels: true)
            }
            attendance = .givenUp
            changed.signal()
        }
    }

    /// Checks whether this root replaces an earlier one. A detached client leaves once a root has all input, so a
    /// successor of that root must not wait long for the client.
    private func askForEarlierRoot() async throws(CoterieError) {
        guard let document = try? await transport.gather(options.gather) else { return }
        // Only a root sets the job's `milliseconds`, so a positive value means that there was an earlier root.
        mayFollowEarlierRoot = document["milliseconds"]?.intValue ?? 0 > 0
        guard mayFollowEarlierRoot, feeder == nil, attendance == .awaited, document["options"]?["detach"] == "true"
        else { return }
        attendance = .doubtful
        waitForClient()
    }

    // MARK: - Input and output

    private func feed() async throws(CoterieError) {
        try await wait { hasFiles }
        let job = JobFeeder(handle)
        if let path = options.input {
            try await job.write(from: InputSource(path: path, decompress: false))
        } else if Sharder.readsInput(handle.job.spec.sharder) {
            while !hasInput || !input.isEmpty {
                try await wait {
                    (hasInput || !input.isEmpty)
                        && (backend.storedBytes < options.spoolLimit
                            || handle.job.settledCount == handle.job.shardCount)
                }
                if let bytes = input.popFirst() { try await job.write(bytes) }
                if input.isEmpty { feeder?.channel?.resume() }
            }
        }
        try await job.finish()
        hasInput = true
        for link in links { link.pump() }
    }

    private func collect() async throws(CoterieError) {
        func append(_ piece: ArraySlice<UInt8>) async throws(CoterieError) {
            try output.append(Array(piece))
            for link in links { link.pump() }
            try await wait {
                attendance != .awaited || output.count - min(output.count, feeder?.consumed ?? 0) < options.spoolLimit
            }
        }
        let reader = ResultReader(handle, follows: true)
        var leafExit: (shard: Int, code: Int32)?
        while let result = try await reader.next(beforeWaiting: { () throws(CoterieError) in
            try await handle.send(.deliver(position: reader.position, isWhole: false, run: handle.job.run))
        }) {
            if result.head.state != .done, let code = result.head.facts.exitCode,
                result.head.shard < leafExit?.shard ?? .max
            {
                leafExit = (result.head.shard, code)
            }
            if handle.job.spec.merge == nil { try await result.read(.output, append) }
        }
        try await reader.merged()?.read(.output, append)
        let job = handle.job
        var progress = job.progress(now: 0)
        progress.milliseconds = self.progress.milliseconds
        progress.bytesOut = output.count
        progress.shortenStandardErrors()
        let end = GatherEnd(
            state: job.state, progress: progress, resultBytes: output.count, leafExit: leafExit?.code,
            deadlinePassed: job.end.deadlinePassed, message: job.state == .failed ? job.end.failure?.error : nil)
        self.end = end
        for link in links { link.pump() }
        try await wait { attendance == .needless || attendance == .givenUp || feeder?.hasAll(end.resultBytes) == true }
        try await tell(end)
    }

    // MARK: - Telling

    private var progress: GatherProgress {
        var progress = end?.progress ?? dispatcher?.machine.progress(now: loop.now) ?? GatherProgress()
        progress.bytesIn = UInt64(handle.job.input.last?.endByte ?? 0)
        progress.shortenStandardErrors()
        return progress
    }

    private func tellProgress() async throws(CoterieError) {
        var (told, isTelling) = (GatherProgress(), false)
        while !isClosed {
            await loop.sleep(.milliseconds(500))
            if backend.storedBytes > options.spoolLimit / 4 { backend.reclaim() }
            let progress = progress
            for link in links { link.beat(progress, nodes: options.tellsNodes ? dispatcher?.machine.nodeShares : nil) }
            told.milliseconds = progress.milliseconds
            guard !isClosed, end == nil, !isTelling, progress.total > 0, progress != told else { continue }
            told = progress
            isTelling = true
            transport.command(.updateGather(id: options.gather, progress: progress)) { _ in isTelling = false }
        }
    }

    private func tell(_ end: GatherEnd) async throws(CoterieError) {
        isTellingEnd = true
        timeout.stop()
        var isKnown = false
        loop.spawn { [self] in
            while !isClosed, !isKnown {
                let result = await withCheckedContinuation { continuation in
                    transport.command(.finishGather(id: options.gather, state: end.state, progress: end.progress)) {
                        continuation.resume(returning: $0)
                    }
                }
                if case .failure(let error) = result, error.isTransient {
                    await loop.sleep(.seconds(1))
                } else {
                    isKnown = true
                }
            }
            changed.signal()
        }
        // Wait only briefly for the cluster, so that a cluster without a leader does not hold up the client.
        var until = loop.now + .seconds(5)
        try await wait { isKnown || loop.now >= until }
        isEndTold = true
        for link in links { link.pump() }
        let isKept = attendance == .needless
        until = loop.now + (isKept ? options.retention : .seconds(5))
        try await wait { loop.now >= until || links.isEmpty && (!isKept || onStopped != nil) }
        (onStopped ?? onDone)?()
    }

    /// Calls `done` once the clients have received the job's end, or after 10 s, so that an unresponsive client does
    /// not keep the pod alive.
    func stop(_ done: @escaping () -> Void) {
        onStopped = done
        timeout.start(after: .seconds(10), done)
        changed.signal()
    }

    func close() {
        isClosed = true
        timeout.close()
        for link in links { link.channel?.close() }
        links = []
    }
}
