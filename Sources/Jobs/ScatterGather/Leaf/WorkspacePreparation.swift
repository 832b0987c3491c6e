// Prepares a leaf's working directory. It mounts the job's files from the node's cache or copies them, and then runs
// the job's setup command or uses that command's cached result.
import EventLoop
import JobFiles
import Model
import PatternKit
import ScatterClient
import ScatterCore
import ScatterJobs

struct WorkspacePreparation {
    enum Outcome {
        case ready(Workspace)
        case setupFailed(String, standardError: String, output: String)
    }

    private static let loggedErrorBytes: Int = 64 << 10

    let job: ScatterJob
    /// The job's handle. Closing the handle aborts the preparation.
    let handle: JobHandle
    let options: GatherLeafOptions
    let report: Report
    let hostFiles: HostFileWatch?

    func run() async throws(CoterieError) -> Outcome {
        let hasOwnHome: Bool = job.spec.cacheSetup && job.spec.setup != nil
        let isPlain: Bool = PlainContainer.isCurrent
        // Only an overlay can tell what a setup has changed. For plain jobs, see ``SetupResult/init(ofPlain:)``.
        let cachesSetup: Bool = hasOwnHome && !job.spec.copyFiles && !(isPlain && job.baseFiles.isEmpty)
        let node: NodeFiles? = job.fileArchives.isEmpty && !hasOwnHome ? nil : NodeFiles(job, handle)
        defer { node?.close() }
        var mounted: MountedFiles? = try await node?.mount(cachesSetup ? .cachedSetup : .files)
        while let node, let files = mounted, files.setup == .wanted {
            let workspace =
                isPlain ? try await copyFiles(node, from: files) : try Workspace(mounted: files, includingHome: true)
            try await beginStrictly(in: workspace)
            let before: MemoryFiles = await memoryFiles()
            if let failure = try await runSetup(in: workspace) { return failure }
            do throws(CoterieError) {
                try await memoryFiles().requireUnchanged(since: before)
                try await sendResult(of: workspace, to: node)
                mounted = try await node.mount(.cachedSetup)
            } catch {
                report("leaf: the setup's result is not cached, so each leaf runs it: \(error.message)")
                _ = try? await node.send(.withholdResult)
                // A setup that is meant for the cache sees only the job's base files (its first archive). If the job
                // has more files, mount them all and run the setup again. Otherwise keep what the setup has made.
                guard !job.baseFiles.isEmpty, job.fileArchives.count > 1 else {
                    return try await keepChanges(of: workspace)
                }
                mounted = try await node.mount(.files)
            }
        }
        let workspace: Workspace
        if isPlain {
            workspace = try await copyFiles(node, from: job.spec.copyFiles ? nil : mounted)
        } else if let node, let mounted, try await JobFilesCopy.begin(for: job, on: node, loop: handle.loop) {
            workspace = try Workspace(mounted: mounted, includingHome: hasOwnHome, isCopy: true)
            try await furnish(workspace, node)
        } else if let mounted, !job.spec.copyFiles {
            workspace = try Workspace(mounted: mounted, includingHome: hasOwnHome)
        } else {
            workspace = try await copyFiles(node)
        }
        try await beginStrictly(in: workspace)
        if mounted?.setup == .included {
            hostFiles?.assume(.init([job.spec.setup ?? ""], variables: job.spec.environment, in: workspace.directory))
            let hasDetails: Bool = try await handle.loop.blocking {
                Result { () throws(CoterieError) -> Bool in
                    guard let details = try SetupDetails.mounted() else { return false }
                    try details.apply(below: RawPath(workspace.top))
                    workspace.exported = details.variables
                    return true
                }
            }.get()
            guard hasDetails || job.spec.strict else { return .ready(workspace) }
        } else if job.spec.setup != nil {
            if let failure = try await runSetup(in: workspace) { return failure }
        } else if !job.spec.strict {
            return .ready(workspace)
        }
        return try await keepChanges(of: workspace)
    }

    private func beginStrictly(in workspace: Workspace) async throws(CoterieError) {
        guard job.spec.strict else { return }
        try workspace.beginStrictly(scratch: options.scratch)
        try await Shell(of: job.spec, rules: job.rules)
            .check(in: workspace.directory, scratch: options.scratch, on: handle.loop)
    }

    private func memoryFiles() async -> MemoryFiles { await handle.loop.blocking { MemoryFiles() } }

    /// - Parameter cached: the files that the node has unpacked for a plain job; nil to unpack them here.
    private func copyFiles(_ node: NodeFiles?, from cached: MountedFiles? = nil) async throws(CoterieError) -> Workspace
    {
        let workspace: Workspace
        do throws(CoterieError) {
            workspace = try Workspace(scratch: options.scratch)
            if let cached {
                try await handle.loop.blocking { Result { () throws(CoterieError) in try workspace.link(cached) } }
                    .get()
            }
            for archive in job.fileArchives where cached == nil {
                workspace.times = try await handle.unpack(archive, into: workspace.originals)
            }
            // A root that was applied by hand stores the files only if its merge needs them.
            if job.fileArchives.isEmpty, let directory = options.files {
                for file in try mountedFiles(below: directory) { try workspace.add(file) }
            }
        } catch { throw try await reported(error, to: node) }
        try await furnish(workspace, node)
        return workspace
    }

    private func furnish(_ workspace: Workspace, _ node: NodeFiles?) async throws(CoterieError) {
        do throws(CoterieError) {
            try await handle.loop.blocking { Result { () throws(CoterieError) in try workspace.furnish() } }.get()
        } catch { throw try await reported(error, to: node) }
    }

    /// Reports a full disk to the node, which then ends the leaf so that the job moves to another node. Returns the
    /// error.
    private func reported(_ error: CoterieError, to node: NodeFiles?) async throws(CoterieError) -> CoterieError {
        if error.isLackOfSpace { try await node?.persist(in: .lacksRoom) }
        return error
    }

    /// Runs the job's setup command. Returns the failure, or nil if the setup has succeeded.
    private func runSetup(in workspace: Workspace) async throws(CoterieError) -> Outcome? {
        var variables = workspace.variables.merging(job.spec.environment) { $1 }.merging(options.variables) { $1 }
        // Hide the job's id from a cached setup, because other jobs may reuse its result.
        if job.spec.cacheSetup { variables["COTERIE_JOB"] = nil }
        let shell = Shell(of: job.spec, rules: job.rules, notesIn: workspace.notes)
        variables = job.spec.withholding(variables)
        let given: [String: String] = CommandProcess.inherited.merging(variables) { $1 }
        var recorder: SetupVariables? = workspace.notes.map(SetupVariables.init)
        // `--shell` may name any program that takes `-c`, such as Python, which would refuse the recorder's text.
        if let trial = recorder, let name = job.spec.shell, !SetupVariables.isKnownShell(name) {
            _ = try await run(trial.recording(":"), under: shell, in: workspace, variables: variables)
            if trial.takeChanges(from: given) == nil { recorder = nil }
        }
        let setup: String = job.spec.setup ?? ""
        let command: String = recorder?.recording(setup) ?? setup
        guard let end = try await run(command, under: shell, in: workspace, variables: variables) else { return nil }
        guard end.outcome != .exited(0) else {
            let said = String(ending: end.standardError, limit: WorkspacePreparation.loggedErrorBytes)
            for line in said.split(separator: "\n") { report("setup: \(line)") }
            let changes: [String: String?]? = recorder?.takeChanges(from: given)
            if job.spec.strict, changes == nil {
                report("leaf: the setup's shell has not told its variables, so shards get only those of --env")
            }
            workspace.exported = changes ?? [:]
            return nil
        }
        // Some programs, such as Debian's `python3 -m venv`, explain a failure on standard output.
        let limit: Int = GatherFailure.standardErrorBytes
        let remedy: String = end.outcome == .outOfMemory ? "; raise --memory" : ""
        return .setupFailed(
            "the setup \(end.failure)\(remedy)", standardError: String(ending: end.standardError, limit: limit),
            output: String(ending: end.output.last(limit), limit: limit))
    }

    private func run(_ command: String, under shell: Shell, in workspace: Workspace, variables: [String: String])
        async throws(CoterieError) -> CommandProcess.End?
    {
        let process: CommandProcess = try hostFiles.watch(
            .init([job.spec.setup ?? ""], variables: variables, in: workspace.directory), isLasting: true
        ) { () throws(CoterieError) in
            try CommandProcess(
                loop: handle.loop, shell.words(for: command), of: shell, line: shell.line(for: command),
                in: workspace.directory, variables: variables,
                input: .null, scratch: options.scratch)
        }
        let hasEnded = LoopCondition()
        process.onEnd = { _ in hasEnded.signal() }
        while process.end == nil {
            if (try? handle.checkOpen()) == nil { process.kill() }
            await hasEnded.wait(atMost: .milliseconds(200), on: handle.loop)
        }
        if process.isStuck { workspace.isAbandoned = true }
        return process.end
    }

    private func keepChanges(of workspace: Workspace) async throws(CoterieError) -> Outcome {
        let variables: [String: String] = workspace.variables.merging(job.spec.environment) { $1 }
            .merging(workspace.exported.compactMapValues { $0 }) { $1 }
        let (isChecked, hasSetup): (Bool, Bool) = (job.rules == .checked, job.spec.setup != nil)
        // The program of a stream leaf keeps running between shards, so no directory is restored for it.
        let restoresAll: Bool = job.spec.strict && !job.spec.streamLeaf
        try await handle.loop.blocking {
            Result { () throws(CoterieError) in
                if restoresAll {
                    let common: [String] = PrivateDirectories.named(in: variables)
                    workspace.daemons = hasSetup ? SetupDaemons(common: common) : nil
                    try workspace.keepEverything(variables: variables, isChecked: isChecked)
                } else {
                    try workspace.keepChanges()
                }
            }
        }.get()
        return .ready(workspace)
    }

    private func sendResult(of workspace: Workspace, to node: NodeFiles) async throws(CoterieError) {
        let result = try await handle.loop.blocking {
            Result { () throws(CoterieError) in
                try PlainContainer.isCurrent
                    ? SetupResult(ofPlain: workspace) : SetupResult(variables: workspace.exported)
            }
        }.get()
        try await node.send(.beginResult, bytes: result.bytes)
        let reader = TreeReader(result.files)
        var piece: [UInt8]
        repeat {
            piece = try await handle.loop.blocking { Result { () throws(CoterieError) in try reader.next() } }.get()
            try await node.send(.resultPiece, attachment: piece)
        } while !piece.isEmpty
    }
}
