// Submits and finds scatter jobs.
import API
import EventLoop
import JobFiles
import Model
import ScatterClient
import ScatterCore
import Scheduling

extension Cluster {
    /// Submits a scatter job, and returns when its input is stored. From then on the job outlives this program.
    ///
    ///     let job = try await cluster.scatter("wc -l", over: .file("access.log", .shards(16)))
    ///     for try await result in job.results { print(result.shard, result.text) }
    ///
    /// If the input cannot be read or stored, or the task is cancelled first, the job is cancelled.
    /// - Parameter leaf: the command for one shard, a line for `/bin/sh -c`.
    public nonisolated func scatter(
        _ leaf: String, over input: ScatterInput, options: ScatterOptions = ScatterOptions()
    ) async throws -> Gather {
        var given: JobOptions = options.jobOptions
        given.leaf = leaf
        input.add(to: &given)
        return try await submit(given, input: input, options: options)
    }

    /// Submits a parameter sweep, with one shard for each combination of the axes' values. An axis looks like
    /// `lr=0.1,0.01` or `seed=1..5`, and the leaf then finds its values in `$lr` and `$seed`.
    public nonisolated func scatter(
        _ leaf: String, grid axes: [String], options: ScatterOptions = ScatterOptions()
    ) async throws -> Gather {
        guard !axes.isEmpty else { throw CoterieError(.badInput, "a grid needs an axis", hint: "such as seed=1..5") }
        var given: JobOptions = options.jobOptions
        (given.leaf, given.grid) = (leaf, axes)
        return try await submit(given, input: nil, options: options)
    }

    /// Submits a job with one shard for each pair of a local file or folder and a combination of the axes' values. An
    /// axis looks like `seed=1..5`.
    public nonisolated func scatter(
        _ leaf: String, files paths: [String], grid axes: [String], options: ScatterOptions = ScatterOptions()
    ) async throws -> Gather {
        var given: JobOptions = options.jobOptions
        (given.leaf, given.hasShardFiles, given.grid) = (leaf, true, axes)
        return try await submit(given, input: .files(paths), options: options)
    }

    /// Submits a job with a shard for each row of a local CSV or TSV file. The leaf finds the cells in variables that are named after
    /// the columns. See ``ScatterOptions/fileColumns`` for cells that name files.
    /// - Parameter axes: if given, each row gets one shard for each combination of the axes' values.
    public nonisolated func scatter(
        _ leaf: String, rows sheet: String, grid axes: [String] = [], options: ScatterOptions = ScatterOptions()
    ) async throws -> Gather {
        var given: JobOptions = options.jobOptions
        (given.leaf, given.hasRows, given.grid) = (leaf, true, axes)
        return try await submit(given, input: .files([sheet]), options: options)
    }

    /// Submits a job whose input is the output of another. The new job waits in the cluster until the source job has
    /// succeeded.
    /// - Parameter source: the id of that job.
    public nonisolated func scatter(
        _ leaf: String, from source: String, _ split: ScatterInput.Split, format: ScatterInput.Format = .lines,
        options: ScatterOptions = ScatterOptions()
    ) async throws -> Gather {
        var given: JobOptions = options.jobOptions
        ScatterInput.data([], split, format: format).add(to: &given)
        (given.leaf, given.fromJob, given.hasInput) = (leaf, source, false)
        return try await submit(given, input: nil, options: options)
    }

    /// Submits a job whose shards are the output files of the job `source` that match one of the patterns. A pattern
    /// that ends with a slash selects folders instead. The new job waits in the cluster until the source job has
    /// succeeded.
    public nonisolated func scatter(
        _ leaf: String, from source: String, files patterns: [String], grid axes: [String] = [],
        options: ScatterOptions = ScatterOptions()
    ) async throws -> Gather {
        guard !patterns.isEmpty else {
            throw CoterieError(.badInput, "the files need a pattern", hint: "such as *.bam")
        }
        var given: JobOptions = options.jobOptions
        (given.leaf, given.fromJob, given.fromFiles, given.grid) = (leaf, source, patterns, axes)
        return try await submit(given, input: nil, options: options)
    }

    /// Submits a job with one shard for each shard of the first of these jobs. The shard gets that shard's variables,
    /// argument and output, and the files that it and its counterparts in the other jobs have returned. The new job
    /// waits in the cluster until all have succeeded.
    public nonisolated func scatter(_ leaf: String, each sources: [String], options: ScatterOptions = ScatterOptions())
        async throws -> Gather
    {
        guard !sources.isEmpty else { throw CoterieError(.badInput, "each needs the id of a job") }
        var given: JobOptions = options.jobOptions
        given.leaf = leaf
        given.each = sources
        return try await submit(given, input: nil, options: options)
    }

    private nonisolated func submit(_ given: JobOptions, input: ScatterInput?, options: ScatterOptions) async throws
        -> Gather
    {
        try given.checkUnderAnyRules()
        let id: String = given.name ?? String(hexadecimal(UInt64.random(in: 0 ... .max)).prefix(10))
        let template: ManifestFile? = options.template.map { ManifestFile(name: "template", text: Array($0.utf8)) }
        let scope = JobScope()
        let operations = operations
        let warnings: [String] = try await operations.run(in: scope) { api in
            defer { scope.close() }
            let support: ScatterSupport = try await api.scatterSupport()
            var given: JobOptions = given
            var warnings: [String] = support.chooseRules(for: &given)
            let aboutOptions: [String] = try given.check()
            let spec: ScatterGatherSpec = try given.spec(id: id)
            warnings += spec.commandWarnings + aboutOptions
            var request = try await api.request(for: spec, template: template, in: support) { warnings.append($0) }
            let tree = try await operations.tree(workdir: options.workdir, files: options.files, isStrict: spec.strict)
            if case .files(let paths) = input {
                let listed: (shards: [LocalShard], warnings: [String]) = try await operations.list(paths, for: spec)
                (request.input, warnings) = (.files(listed.shards), warnings + listed.warnings)
            } else if let input {
                try operations.open(input, for: &request)
            }
            (request.files, warnings) = (tree.files, warnings + tree.warnings)
            request.client = .swift
            var inputs: [ShardFile] = []
            if case .files(let paths) = input, !spec.shardsAreRows { inputs = paths.map { ShardFile($0) } }
            let root: String? = spec.inPlace ? try PlaceRecord.root(for: spec, inputs: inputs) : nil
            let job = try await api.submit(request)
            do {
                try scope.adopt(job.handle)
                if let root { try await job.handle.remember(root: root) }
                operations.limitWaiting(of: job.handle)
                return warnings + (try await job.upload.value())
            } catch {
                // A conflict means that the job has already ended and accepts no more input. That is not an error here,
                // because the job's results say why it ended.
                if (error as? CoterieError)?.code == .conflict { return warnings }
                // Cancel the job from a separate task, because the current task may itself be cancelled.
                try? await LoopFuture(on: operations.loop) { () throws(CoterieError) in
                    _ = try await operations.client.schedule(.cancelGather(id: id))
                }.value()
                throw error
            }
        }
        return Gather(id: id, warnings: warnings, cluster: self)
    }

    /// Finds a job that any client has submitted. Throws `notFound` if there is none.
    public nonisolated func gather(_ id: String) async throws -> Gather {
        let gather = Gather(id: id, warnings: [], cluster: self)
        try await gather.withHandle(waits: true) { _, _ in }
        return gather
    }
}

extension Operations {
    func tree(workdir: String?, files: [String], isStrict: Bool) async throws(CoterieError) -> ProjectTree {
        try await loop.blocking {
            Result { () throws(CoterieError) in
                try ProjectTree(workdir: workdir, files: files, isStrict: isStrict, fileOption: "files")
            }
        }.get()
    }

    /// - Parameter paths: files and folders, or the sample sheet of a job whose shards are rows.
    fileprivate func list(_ paths: [String], for spec: ScatterGatherSpec) async throws(CoterieError) -> (
        shards: [LocalShard], warnings: [String]
    ) {
        try await loop.blocking {
            Result { () throws(CoterieError) -> ([LocalShard], [String]) in
                var warnings: [String] = []
                let shards: [LocalShard] =
                    if spec.shardsAreRows, let sheet = paths.first {
                        try LocalShard.list(sheet: sheet, for: spec) { warnings.append($0) }
                    } else {
                        try LocalShard.list(paths.map { ShardFile($0) }, isStrict: spec.strict) { warnings.append($0) }
                    }
                return (shards, warnings)
            }
        }.get()
    }

    /// Closes the handle if the cluster has had no storage for the job's data for the whole of `timeout`.
    func limitWaiting(of handle: JobHandle) {
        var changes = 0
        var isWaiting = false
        handle.onBlocker = { [loop, timeout] in
            guard isWaiting != (handle.blocker != nil) else { return }
            isWaiting.toggle()
            changes += 1
            loop.spawn { [began = changes] in
                await loop.sleep(timeout)
                if changes == began, let blocker = handle.blocker { handle.close(blocker) }
            }
        }
    }

    fileprivate func open(_ input: ScatterInput, for request: inout SubmitRequest) throws(CoterieError) {
        switch input {
        case .count, .files: return
        case .arguments(let words):
            if let number = words.firstIndex(where: { $0.utf8.contains(0) }) {
                throw CoterieError(.badInput, "argument \(number) contains a zero byte")
            }
            request.spec.recordStart = nil
            request.spec.recordLines = nil
            request.spec.nulTerminated = true
            request.input = .stream(InputSource(bytes: words.flatMap { Array($0.utf8) + [0] }))
        case .data(let bytes, _, _): try request.open(.bytes(bytes))
        case .file(let path, _, _): try request.open(.file(path), presumingDecompression: true)
        }
    }
}
