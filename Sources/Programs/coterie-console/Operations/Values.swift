// The operations on the values of a scatter job: see ``ScatterJobs/JobValue``.
import Model
import ScatterClient
import ScatterJobs
import Wire

extension Operation {
    private static let valueSize: APIField = .required("size", .range(1, 1 << 40))

    static let values: [Operation] = [
        Operation(
            method: "PUT", path: "/v1/gathers/{id}/values/{name}", summary: "Give a job a value, or a part of it",
            parameters: [valueSize, .optional("offset", .range(0, 1 << 40))], body: .bytes("application/octet-stream"),
            response: .json(.object([.required("part", .string)]))
        ) { try await $0.storeValue() },
        Operation(
            method: "POST", path: "/v1/gathers/{id}/values/{name}", summary: "Give a job a value of another job",
            body: .json(.object([valueSize, .required("parts", .list(.string, limit: 32_768))])), response: nothing
        ) { try await $0.adoptValue() },
        Operation(
            method: "POST", path: "/v1/gathers/{id}/drop-values", summary: "Remove values that no shard needs",
            body: .json(.object([.required("names", .list(.string, limit: 4_096))])), response: nothing
        ) { call in
            var feed: ScatterJobCommand.Feed = .absent
            feed.droppedValues = (call.body["names"]?.arrayValue ?? []).compactMap(\.stringValue)
            _ = try await call.withJob { try await $0.send(.feed(feed)) }
            return .object([])
        },
    ]
}

extension Call {
    fileprivate func storeValue() async throws -> JSONValue {
        let value: JobValue = JobValue(name: variables[1], size: parameters.count("size") ?? 0)
        let blobs: [Blob] = try await withJob { handle in
            handle.keepFeeding()
            // The client repeats a request that would wait for nodes.
            handle.onBlocker = { [unowned handle] in
                guard let blocker = handle.blocker, blocker.code != .tooLarge else { return }
                handle.close(CoterieError(.busy, blocker.message, hint: blocker.hint))
            }
            let read = try upload(to: handle) { [exchange] () throws(CoterieError) in try await exchange.read() }
            return try await handle.store(value, from: parameters.count("offset") ?? 0, next: read)
        }
        return ["part": .string(Base64.encode(blobs.encoded))]
    }

    fileprivate func adoptValue() async throws -> JSONValue {
        var value: JobValue = JobValue(name: variables[1], size: body.count("size") ?? 0)
        for part in body["parts"]?.arrayValue ?? [] {
            guard let bytes = Base64.decode(part.stringValue ?? ""), let blobs = try? [Blob](encoded: bytes) else {
                throw CoterieError(.badInput, "parts must be what the uploads of the value have answered")
            }
            value.blobs += blobs
        }
        try await withJob { try await $0.adopt(value) }
        return .object([])
    }
}
