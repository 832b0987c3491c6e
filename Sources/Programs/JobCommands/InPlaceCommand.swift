// Lets `coterie scatter --in-place` continue where the same command was interrupted. Its inputs are then partly changed, so
// starting over would apply the leaf twice to some of them.
import API
import Client
import CommandKit
import EventLoop
import JobFiles
import Model
import ScatterClient
import ScatterCore
import ScatterJobs
import Transport

final class InPlaceCommand {
    /// Nil if there was no interrupted run.
    private(set) var finished: FinishedWork?
    /// Why a file of the interrupted run has not got its place.
    private(set) var clash: CoterieError?

    private let spec: ScatterGatherSpec
    private let display: JobDisplay
    private let command: CommandRecord
    /// If so, the command may have other input than the last time.
    private let readsStandardInput: Bool
    private var earlier: PlaceRecord?

    init(
        _ spec: ScatterGatherSpec, _ source: SourceFlags, _ output: ResultFlags, _ client: ClusterClient,
        _ loop: EventLoop
    ) throws(CoterieError) {
        self.spec = spec
        display = try JobDisplay(output, client: client, loop: loop)
        let readsInput: Bool = !spec.takesInputFromJob && !spec.shardsAreFiles && Sharder.readsInput(spec.sharder)
        readsStandardInput = readsInput && source.input ?? "-" == "-" || source.rows == "-"
        command = try CommandRecord(of: spec, source)
    }

    /// For a dry run, which shows all inputs that match now.
    static func warnIfInterrupted(_ spec: ScatterGatherSpec, _ source: SourceFlags) throws(CoterieError) {
        guard let record = try CommandRecord(of: spec, source).place(), !record.hasEnded else { return }
        writeWarning(
            "the same command was interrupted, so it would first finish that job, and leave out what that has done")
    }

    /// Whether each shard is a local file or folder, and needs no other one's result.
    private var canLeaveOutInputs: Bool {
        spec.shardsAreFiles && !spec.shardsAreRows && !spec.takesInputFromJob && spec.grid.isEmpty && spec.merge == nil
    }

    /// Delivers the rest of the command's last job, if that was interrupted. Returns whether a new job must follow.
    func finishInterruptedRun() async throws -> Bool {
        guard let record = try command.place(), !record.hasEnded else { return true }
        try command.place()?.lock()
        let handle: JobHandle? = try await openJob()
        defer { handle?.close() }
        if let handle, !handle.job.state.isTerminal, !handle.job.isSubmitted {
            _ = try await display.client.schedule(.cancelGather(id: handle.id))
            try await handle.refresh()
        }
        if record.begun.isEmpty, command.earlier.isEmpty, handle?.job.state ?? .cancelled == .cancelled { return true }
        let isCached: Bool = spec.cache && !spec.refresh && handle?.job.spec.cache ?? true
        let edits = try InputEdits(of: command, record, isCached: isCached, in: UploadedFiles.folder)
        if let handle {
            writeError("coterie: scatter: finishing gather \(handle.id) of the same command, which was interrupted")
            try await deliver(handle, edits)
        } else {
            writeWarning(
                "gather \(command.id) of the same command was interrupted after it had changed files, and is gone")
        }
        guard canLeaveOutInputs else { return try conclude(handle, edited: edits.first) }
        earlier = try command.place()
        try earlier?.lock()
        finished = try FinishedWork(of: command, earlier ?? record, edits, in: UploadedFiles.folder)
        if let path = finished?.missedEdit {
            writeWarning(
                "\(path.debugDescription) has changed since gather \(command.id) took it, but the inputs that this job "
                    + "has already changed or deleted do not run again")
        }
        return true
    }

    /// Ends a command whose interrupted run has left no input.
    func endWithoutJob() throws(CoterieError) {
        writeError("coterie: scatter: that run has covered all inputs, so nothing runs again")
        try earlier?.end()
        if let clash { throw clash }
    }

    /// Call this before any file of the new job is delivered.
    func begin(_ handle: JobHandle, tag: String, inputs: [ShardFile]) async throws(CoterieError) {
        if finished != nil {
            writeError("coterie: scatter: running the inputs that are left or may be outdated: \(inputs.count)")
        }
        await handle.remember(further: finished?.watched ?? [])
        try command.replace(id: handle.id, tag: tag, inputs: inputs, after: finished ?? FinishedWork())
        earlier = nil
    }

    private func openJob() async throws(CoterieError) -> JobHandle? {
        do {
            let handle: JobHandle = try await ClusterAPI(display.client, display.loop).storedJob(command.id)
            if handle.job.placeTag == command.tag { return handle }
            handle.close()
        } catch {
            guard error.code == .notFound else { throw error }
        }
        return nil
    }

    private func deliver(_ handle: JobHandle, _ edits: InputEdits) async throws {
        var shown: JobDisplay = display
        shown.cancelsOnSignal = true
        shown.resumes = handle.job.hasReleasedResults
        shown.isFollowedByJob = canLeaveOutInputs
        if canLeaveOutInputs { shown.edits = edits }
        let follower: JobFollower = JobFollower(shown)
        do { try await follower.show(handle) } catch {
            // The new job runs the shards that have failed or were cancelled.
            guard follower.hasDelivered, canLeaveOutInputs || handle.job.state == .cancelled else { throw error }
            clash = follower.clash
        }
    }

    /// For a job that must run with all its shards, or not at all.
    private func conclude(_ handle: JobHandle?, edited: String?) throws(CoterieError) -> Bool {
        guard let handle else { return true }
        guard handle.job.state != .cancelled else {
            let rest: String = handle.job.isSubmitted ? "run the rest with: coterie gather retry \(handle.id); " : ""
            throw CoterieError(
                .conflict, "gather \(handle.id) was cancelled after it had changed files, which would change again",
                hint: rest + "to run all shards again, first: coterie gather delete \(handle.id)")
        }
        guard !readsStandardInput else {
            throw CoterieError(
                .conflict, "gather \(handle.id) is finished, and standard input has not been read",
                hint: "if that has other work, run the command again")
        }
        if let edited {
            throw CoterieError(
                .conflict,
                "gather \(handle.id) is finished, but \(edited.debugDescription) has changed since it took that",
                hint: "to apply the command once more, run it again")
        }
        return false
    }
}

extension CommandRecord {
    /// Options such as `--parallel`, `--memory` and `--cache` do not make another command: people interrupt a job to change them.
    fileprivate init(of spec: ScatterGatherSpec, _ source: SourceFlags) throws(CoterieError) {
        let single: [String?] = [
            absolutePath("."), spec.leaf, spec.merge, spec.setup, spec.image, "\(spec.sharder)", source.input,
            source.rows, spec.fromJob,
        ]
        let lists: [[String]] = [
            source.files, spec.eachJobs, spec.grid, spec.environment.map { "\($0)=\($1)" }.sorted(),
        ]
        try self.init(of: single.map { $0 ?? "" } + lists.flatMap { $0 + [""] }, in: UploadedFiles.folder)
    }

    fileprivate func place() throws(CoterieError) -> PlaceRecord? {
        id.isEmpty ? nil : try PlaceRecord(of: id, tag: tag, in: UploadedFiles.folder)
    }
}
