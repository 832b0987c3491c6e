// The operations that retry and update a scatter job. The request fields for what they change are in
// Generated/RetryFields.swift, which codegen writes.
import API
import Model
import ScatterClient
import ScatterJobs
import Wire

extension Operation {
    static let ownFiles: Operation = Operation(
        method: "GET", path: "/v1/gathers/{id}/files", summary: "Read the tar archive of a job that you have created",
        response: .bytes("application/octet-stream")
    ) { try await $0.sendOwnFiles() }

    static let retryFiles = Operation(
        method: "PUT", path: "/v1/gathers/{id}/retry-files", summary: "Store a tar archive for a retry",
        parameters: [PieceBody.parameter], body: .bytes("application/octet-stream"),
        response: .json(.object([.required("archive", .string)]))
    ) { try await $0.storeRetryFiles() }

    static let retry = Operation(
        method: "POST", path: "/v1/gathers/{id}/retry", summary: "Run the shards that have no result",
        body: .json(
            .object(
                [
                    .optional("leaf", .string), .optional("merge", .string), .optional("archive", .string),
                    .optional("checkpoints", .choice(["keep", "drop"])),
                ]
                    + RetryChanges.fields)),
        response: .json(.job)
    ) { try await $0.retry() }

    static let update: Operation = Operation(
        method: "POST", path: "/v1/gathers/{id}/update", summary: "Change a running job without ending a shard",
        body: .json(.object([capField] + RetryChanges.updateFields)), response: .json(.job)
    ) { try await $0.update() }

    private static let capField: APIField = APIField(
        name: "parallel", schema: .nullable(.range(0, ScatterGatherSpec.parallelLimit)), isRequired: false,
        text: "The most shards at a time. 0 holds the job, and null removes the cap.")
}

extension Call {
    /// Sends the archive that a retry's would replace, so that a client can change a part of it. Shipped files may hold
    /// secrets, which the permission to read a job's results does not cover.
    fileprivate func sendOwnFiles() async throws -> JSONValue? {
        try await withJob { handle in
            guard handle.job.owner == caller.owner else {
                throw CoterieError(.notAllowed, "gather \(name) was not created with this token")
            }
            try await handle.refresh(whole: true)
            let blobs: [Blob] = handle.job.files
            guard !blobs.contains(where: \.isReleased) else {
                throw CoterieError(.notFound, "the files of gather \(name) have been removed")
            }
            exchange.beginStream(type: "application/octet-stream", bytes: blobs.reduce(0) { $0 + $1.size })
            for (number, blob) in blobs.enumerated() {
                if number + 1 < blobs.count { handle.prefetch(blobs[number + 1]) }
                try await exchange.write(handle.fetch(blob, keeps: false))
            }
            exchange.endStream()
        }
        return nil
    }

    /// Stores the archive of files that a retry will ship. The answer lists the stored blobs. The client passes that
    /// list in the retry request, which may therefore go to another node.
    fileprivate func storeRetryFiles() async throws -> JSONValue {
        let blobs: [Blob] = try await withJob { handle in
            let read = try upload(to: handle) { [exchange] () throws(CoterieError) in try await exchange.read() }
            return try await api.uploadArchive(to: handle, next: read).blobs
        }
        return ["archive": .string(Base64.encode(blobs.encoded))]
    }

    fileprivate func retry() async throws -> JSONValue {
        var request = RetryRequest(
            leaf: body.string("leaf"), merge: body.string("merge"), files: [], changes: RetryChanges(body: body))
        if let archive = body.string("archive") {
            guard let bytes = Base64.decode(archive), let blobs = try? [Blob](encoded: bytes), !blobs.isEmpty else {
                throw CoterieError(.badInput, "archive must be what PUT /v1/gathers/\(name)/retry-files has answered")
            }
            request.archive = blobs
        }
        request.keepsCheckpoints = body.string("checkpoints").map { $0 == "keep" }
        return try await document { handle, warn in _ = try await api.retry(handle, request, onWarning: warn) }
    }

    fileprivate func update() async throws -> JSONValue {
        var update = JobUpdate()
        update.changes = RetryChanges(body: body)
        (update.cap, update.removesCap) = (body["parallel"]?.intValue.map { Int($0) }, body["parallel"]?.isNull == true)
        return try await document { handle, warn in try await api.update(handle, update, onWarning: warn) }
    }

    /// The job's document after a change, with the warnings about that.
    private func document(after change: (JobHandle, (String) -> Void) async throws -> Void) async throws -> JSONValue {
        var warnings: [JSONValue] = []
        try await withJob { try await change($0) { warnings.append(.string($0)) } }
        let document: JSONValue = try await jobDocument(name)
        guard !warnings.isEmpty else { return document }
        return document.adding("warnings", .array(warnings))
    }
}
