// Restores the checkpoint of one attempt, and stores its new versions. ``CheckpointMachine`` decides when.
import EventLoop
import Glibc
import Model
import PatternKit
import ScatterClient
import ScatterCore
import ScatterJobs

/// What the attempts of one leaf share.
final class LeafCheckpoints {
    /// How long a request may go without an answer. A leaf that is stopping must not wait for a cluster that is gone.
    private static let requestTimeout: TimeSpan = .seconds(15)

    let place: CheckpointPlace
    /// A handle of its own, so that results do not queue behind a large upload.
    let handle: JobHandle
    let pod: String
    let report: Report
    var onStored: (ShardTask, _ isProgress: Bool) -> Void = { _, _ in }
    /// Set if the cache checks the host's files. Each version then lists those that have led to it.
    var hostFiles: (watch: HostFileWatch, node: String)?
    /// Each warning costs a commit, so a leaf gives it once.
    fileprivate var warnings: Set<String> = []
    /// See ``CheckpointMachine/skipsOpening(isKnown:followsBriefSuccess:)``.
    fileprivate var followsBriefSuccess: Bool = false
    fileprivate let outputWarning: String
    fileprivate let inotify: SpareInotify = SpareInotify()
    /// Nil unless the job's rules are ``JobChecks/checked``.
    let python: PythonFlushing?

    init(
        _ place: CheckpointPlace, of job: ScatterJob, backend: any ScatterBackend, pod: String, scratch: String,
        loop: EventLoop, report: @escaping Report
    ) {
        python = job.rules == .checked ? PythonFlushing(before: place.name, scratch: scratch) : nil
        outputWarning =
            "cannot continue from its checkpoint, because the output that it has written would be lost; "
            + "log to standard error (>&2), and write the whole result at the end"
            + (job.rules == .checked
                ? ", or accept a shorter output with: coterie gather retry --checkpoints keep" : "")
        self.place = place
        self.pod = pod
        self.report = report
        handle = JobHandle(loop: loop, id: job.id, backend: backend, timeout: LeafCheckpoints.requestTimeout)
        handle.assume(job)
        handle.dataTimeout = nil
    }
}

final class CheckpointKeeper {
    private static let lookInterval: TimeSpan = .milliseconds(50)
    private static let retryPause: TimeSpan = .milliseconds(250)
    /// Output that is found this soon after a version may have preceded it.
    private static let outputDelay: TimeSpan = .milliseconds(200)
    /// How long a command may take to end after it has saved and written at about the same time, as at its last step.
    private static let endingTime: TimeSpan = .seconds(1)

    var onOutdated: () -> Void = {}
    var isShortened: Bool { machine.isShortened }
    /// The host's files behind the version that was fetched.
    private(set) var hostFiles: [HostFile] = []
    private let task: ShardTask
    private let leaf: LeafCheckpoints
    private let loop: EventLoop
    private let timer: LoopTimer
    private var machine: CheckpointMachine
    private var watch: CheckpointWatch?
    private var findOutput: () -> String? = { nil }
    /// The first output that was found, as a text for people.
    private var output: String?
    private var nextOutputSearch: ContinuousClock.Instant = .now
    private var stored: (version: StoredCheckpoint, isFetched: Bool)?
    private var newest: OpenCheckpoint?
    private var newestAt: MonotonicTime = .zero
    /// When to say that the newest version follows output, unless the command has succeeded by then.
    private var warnsAt: MonotonicTime?
    private var isClosed: Bool = false
    private var hasEnded: Bool = false
    private var afterEnd: [() -> Void] = []
    private var shard: Int { task.order.shard }
    private var comparesContent: Bool { leaf.handle.job.createdAtLevel >= FeatureLevel.checkpointProgress }

    /// Whether the next attempt would begin further on than this one. It does not if it must start over.
    var hasProgressed: Bool {
        comparesContent && machine.hasStoredNewContent
            && (!machine.followsOutput || leaf.handle.job.continuesAfterOutput)
    }

    init(for task: ShardTask, in leaf: LeafCheckpoints) {
        self.task = task
        self.leaf = leaf
        loop = leaf.handle.loop
        timer = LoopTimer(loop: loop)
        machine = CheckpointMachine(
            shard: task.order.shard, run: leaf.handle.job.run, attempt: task.attempt, pod: leaf.pod)
    }

    // MARK: - Before the command starts

    /// Makes this attempt the one that may store, and fetches the stored version. Waits for as long as that takes.
    /// Returns false if the attempt is no longer wanted.
    func fetch() async throws(CoterieError) -> Bool {
        try leaf.place.makeFolders()
        let followsBriefSuccess: Bool = exchange(&leaf.followsBriefSuccess, with: false)
        var waitsUntil: MonotonicTime?
        while isWanted {
            do throws(CoterieError) {
                let list: CheckpointList = try await leaf.handle.checkpoint(of: shard)
                if machine.skipsOpening(isKnown: !list.shards.isEmpty, followsBriefSuccess: followsBriefSuccess) {
                    return true
                }
                if list.saving.contains(shard), loop.now < waitsUntil ?? .distantFuture {
                    if waitsUntil == nil {
                        leaf.report("leaf: shard \(shard) waits for its last attempt to save its work")
                    }
                    waitsUntil = waitsUntil ?? loop.now + leaf.handle.job.leafStopWait
                } else {
                    let attempt: AttemptID = task.attempt
                    if try await open() { return try await download() }
                    guard task.attempt > attempt else { return false }
                }
            } catch {
                guard isWanted else { break }
                guard error.isTransient || [.conflict, .outcomeUnknown].contains(error.code) else { throw error }
            }
            await loop.sleep(CheckpointKeeper.retryPause)
        }
        return false
    }

    private var isWanted: Bool { !isClosed && !task.isDropped && !task.isInterrupted }

    /// Returns false if a later attempt has begun.
    private func open(problem: String = "") async throws(CoterieError) -> Bool {
        machine.adopted(as: task.attempt)
        let answer = CheckpointReport.Answer(
            try await leaf.handle.result(of: .checkpoint(machine.opening(problem: problem))))
        if case .failed(let why) = answer { throw CoterieError(.failed, why) }
        return answer == .accepted
    }

    private func download() async throws(CoterieError) -> Bool {
        stored = try await leaf.handle.checkpoint(of: shard).shards.first?.stored.map { ($0, false) }
        guard let version = stored?.version else { return true }
        guard !version.followsOutput || leaf.handle.job.continuesAfterOutput else {
            warnOfOutput()
            return true
        }
        let file: Int32 = try leaf.place.createPartial(permissions: version.permissions)
        defer { Glibc.close(file) }
        var saysAt: MonotonicTime = loop.now + JobHandle.quietWait
        do throws(CoterieError) {
            try await leaf.handle.read(version, of: shard) { bytes throws(CoterieError) in
                try requireWanted()
                guard let code = await loop.blocking({ writeAll(file, bytes) }) else { return }
                throw writeFailure("cannot restore the checkpoint \(leaf.place.path)", code: code)
            } onWait: { [self] error throws(CoterieError) in
                try requireWanted()
                guard loop.now >= saysAt else { return }
                saysAt = .distantFuture
                _ = try await open(problem: "waits for its checkpoint: \(error)")
            }
            stored?.isFetched = true
            for blob in version.hostLists {
                let list: ArraySlice<UInt8>? = try? await leaf.handle.tryToFetch(
                    BlobPart(blob, offset: 0, count: blob.size))
                hostFiles += list.flatMap { try? [HostFile](list: Array($0)) } ?? [.unknown]
            }
        } catch {
            guard error.code == .notFound else { throw error }
            leaf.place.removePartial()
            machine.warn("has started over, because no member has its checkpoint any more")
        }
        return true
    }

    /// Also ends the fetches that an earlier failure has left behind.
    private func requireWanted() throws(CoterieError) {
        guard isWanted, watch == nil else { throw CoterieError(.conflict, "the checkpoint is no longer wanted") }
    }

    /// Puts the fetched version into place, and watches for new ones. Call this just before the command starts.
    /// - Parameter findOutput: names the output or a returned file, if the command has written any.
    func begin(findOutput: @escaping () -> String?) throws(CoterieError) {
        if stored?.isFetched == true { try leaf.place.installPartial() }
        self.findOutput = findOutput
        machine.began(from: stored?.version, isRestored: stored?.isFetched == true, now: loop.now)
        let watch = CheckpointWatch(leaf.place, inotify: leaf.inotify)
        watch.onWarning = { [unowned self] text in
            machine.sawFile()
            warn(text)
        }
        watch.start(now: loop.now)
        self.watch = watch
        timer.start(every: CheckpointKeeper.lookInterval) { [weak self] in
            guard let self else { return }
            look()
            machine.noteAbsence(of: leaf.place.path, now: loop.now)
            advance()
        }
    }

    // MARK: - While it runs

    func hurry() { machine.hurry() }

    private func warn(_ text: String) { if leaf.warnings.insert(text).inserted { machine.warn(text) } }

    private func warnOfOutput() {
        guard !leaf.handle.job.continuesAfterOutput, leaf.warnings.insert(leaf.outputWarning).inserted else { return }
        machine.warn((output.map { "wrote to \($0.clipped(200)), and " } ?? "") + leaf.outputWarning)
    }

    private func look(isLast: Bool = false) {
        guard !hasEnded, let watch else { return }
        let file: OpenCheckpoint? = watch.look(isLast: isLast, now: loop.now)
        if let file {
            (newest, newestAt) = (file, loop.now)
            machine.renamed()
            // Output after the last version is the result, which a sound program writes too.
            if machine.followsOutput { warnOfOutput() }
        }
        if let warnsAt, loop.now >= warnsAt, !isLast { warnOfOutput() }
        let began: ContinuousClock.Instant = .now
        guard newest != nil, output == nil, file != nil || isLast || began >= nextOutputSearch else { return }
        output = findOutput()
        // There may be thousands of empty folders to search, which may take 2% of the time.
        nextOutputSearch = began + (.now - began) * 50
        guard output != nil else { return }
        machine.wroteOutput()
        if loop.now - newestAt <= CheckpointKeeper.outputDelay { warnsAt = loop.now + CheckpointKeeper.endingTime }
    }

    private func advance() {
        guard !isClosed else { return }
        machine.adopted(as: task.attempt)
        let step: CheckpointMachine.Step? = machine.nextStep(now: loop.now)
        guard let step else { return hasEnded && machine.isDone ? close() : () }
        loop.spawn { [self] in
            await carryOut(step)
            advance()
        }
    }

    private func carryOut(_ step: CheckpointMachine.Step) async {
        switch step {
        case .send(let report):
            let answer: CheckpointReport.Answer
            do { answer = .init(try await leaf.handle.result(of: .checkpoint(report))) } catch {
                answer = .failed(error.message)
            }
            if case .failed(let why) = answer {
                leaf.report("leaf: shard \(shard) cannot store its checkpoint: \(why)")
            }
            if machine.answered(answer, now: loop.now) { leaf.onStored(task, hasProgressed || !comparesContent) }
        case .upload(let mark):
            guard let file = newest else { return machine.uploaded(.abandoned, now: loop.now) }
            let lists: [[UInt8]] = await leaf.hostFiles?.watch.lists() ?? []
            let upload = CheckpointUpload(
                file: file, mark: mark, hostFiles: (lists, leaf.hostFiles?.node ?? ""), handle: leaf.handle
            ) { [self] in
                look()
                return machine.wantsUpload && file.isIntact()
            }
            let outcome: CheckpointMachine.Upload = await upload.run()
            machine.uploaded(outcome, now: loop.now)
        case .stopCommand: onOutdated()
        }
    }

    // MARK: - The end

    /// Call this when the command has ended. Calls back once its last version is stored, or that has failed; perhaps at once.
    func finish(hasResult: Bool, then: @escaping () -> Void) {
        guard !isClosed, watch != nil else { return then() }
        afterEnd.append(then)
        guard !hasEnded else { return }
        look(isLast: true)
        hasEnded = true
        leaf.followsBriefSuccess = hasResult && machine.isBrief(now: loop.now)
        if let text = machine.warningOfAbsence(of: leaf.place.path, hasResult: hasResult, now: loop.now) { warn(text) }
        if !hasResult, newest != nil, machine.followsOutput { warnOfOutput() }
        machine.ended(hasResult: hasResult)
        advance()
    }

    /// Stores nothing more.
    func close() {
        isClosed = true
        machine.abandon()
        timer.close()
        (watch, newest, findOutput) = (nil, nil, { nil })
        for then in exchange(&afterEnd, with: []) { then() }
    }
}
