// Submits and finds scatter jobs.
import API
import EventLoop
import Glibc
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
        let spec: ScatterGatherSpec = try options.spec(leaf: leaf, input: input)
        let (scope, operations) = (JobScope(), operations)
        let warnings: [String] = try await operations.run(in: scope) { api in
            defer { scope.close() }
            let support = try await api.scatterSupport()
            guard support.isDurable else {
                throw CoterieError(
                    .conflict, "scatter jobs from the Swift client need feature level 2",
                    hint: "run the newest release on every node; see: coterie status")
            }
            let tree = try await operations.tree(workdir: options.workdir, files: options.files)
            var request = SubmitRequest(
                spec, input: try operations.open(input, sharder: spec.sharder, decompress: options.decompress))
            request.files = tree.files
            // The leaves of a pool are not on its node.
            if support.isPool { request.spec.sharesSlots = false }
            let job = try await api.submit(request)
            do {
                try scope.adopt(job.handle)
                operations.limitWaiting(of: job.handle)
                return tree.warnings + (try await job.upload.value()).map { "\($0)" }
            } catch {
                // A job that has ended by itself takes no more input, and its results say why.
                if (error as? CoterieError)?.code == .conflict { return tree.warnings }
                // In a task of its own, because this one may be cancelled.
                try? await LoopFuture(on: operations.loop) { () throws(CoterieError) in
                    _ = try await operations.client.schedule(.cancelGather(id: spec.name))
                }.value()
                throw error
            }
        }
        return Gather(id: spec.name, warnings: spec.warnings + options.warnings(for: input) + warnings, cluster: self)
    }

    /// Finds a job that any client has submitted. Throws `notFound` if there is none.
    public nonisolated func gather(_ id: String) async throws -> Gather {
        let gather = Gather(id: id, warnings: [], cluster: self)
        _ = try await gather.status()
        return gather
    }
}

extension Operations {
    func tree(workdir: String?, files: [String]) async throws(CoterieError) -> ProjectTree {
        try await loop.blocking {
            Result { () throws(CoterieError) in try ProjectTree(workdir: workdir, files: files) }
        }.get()
    }

    /// Closes the handle if the cluster has had no room for its data for as long as the timeout.
    func limitWaiting(of handle: JobHandle) {
        var changes = 0
        var isWaiting = false
        handle.onObstacle = { [loop, timeout] in
            guard isWaiting != (handle.obstacle != nil) else { return }
            isWaiting.toggle()
            changes += 1
            loop.spawn { [began = changes] in
                await loop.sleep(timeout)
                if changes == began, let obstacle = handle.obstacle { handle.close(obstacle) }
            }
        }
    }

    fileprivate func open(_ input: ScatterInput, sharder: ScatterGatherSpec.Sharder, decompress: Bool?)
        throws(CoterieError) -> SubmitRequest.Input
    {
        let source: InputSource
        let records: RecordFormat
        switch input {
        case .count: return .inline
        case .files(let paths):
            for path in paths where access(path, R_OK) != 0 {
                throw CoterieError(.badInput, "cannot read \(path): \(errnoText())")
            }
            return .files(paths.map { ShardFile($0) })
        case .arguments(let words):
            if let number = words.firstIndex(where: { $0.utf8.contains(0) }) {
                throw CoterieError(.badInput, "argument \(number) contains a zero byte")
            }
            (source, records) = (InputSource(bytes: words.flatMap { Array($0.utf8) + [0] }), .init(.nulTerminated))
        case .data(let bytes, _, let format):
            records = format == .csv ? .csv : .lines
            source = InputSource(bytes: bytes, decompress: decompress ?? records.impliesDecompression(with: sharder))
        case .file(let path, _, let format):
            (source, records) = (
                try InputSource(path: path, decompress: decompress ?? true), format == .csv ? .csv : .lines
            )
            // Programs written for release 0.2.0 unpack other formats in their one leaf.
            if decompress == nil, sharder == .shards(1) { source.formats = [.gzip, .zstd] }
        }
        var format: RecordFormat = records
        format.isHeaderAssumed = records.headerLines > 0
        return .stream(try JobInput(source, loop: loop, copyIn: nil), format)
    }
}
