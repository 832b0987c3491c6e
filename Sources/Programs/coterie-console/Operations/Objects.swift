// The operations that apply and delete manifests.
import API
import Manifests
import Model
import Wire

extension Operation {
    private static let manifest = Content.bytes("application/yaml")
    private static let name: [APIField] = [.required("kind", .string), .required("name", .string)]
    private static let deletedObject: [APIField] = name + [.optional("keptFor", .list(.string, limit: .max))]
    private static let deleted = Content.json(
        .object([.required("objects", .list(.object(deletedObject), limit: .max))]))

    static let manifests: [Operation] = [
        Operation(
            method: "POST", path: "/v1/apply", summary: "Apply manifests", parameters: [.optional("dryRun", .flag)],
            body: manifest,
            response: .json(
                .object([
                    .required("objects", .list(.object(name + [.required("outcome", .string)]), limit: .max)),
                    .required("warnings", .list(.string, limit: .max)),
                ]))
        ) { call in try await call.withManifests(call.apply) },
        Operation(
            method: "POST", path: "/v1/delete", summary: "Delete what manifests describe", body: manifest,
            response: deleted
        ) { call in
            try await call.withManifests {
                try await call.delete(DeleteRequest(files: $0, claimTimeout: Call.claimTimeout))
            }
        },
        Operation(method: "DELETE", path: "/v1/objects/{kind}/{name}", summary: "Delete an object", response: deleted) {
            call in
            let object = ObjectName(kind: call.name, name: percentDecoded(call.variables[1]))
            return try await call.delete(DeleteRequest(objects: [object], claimTimeout: Call.claimTimeout))
        },
    ]
}

extension Call {
    fileprivate static let claimTimeout = TimeSpan.seconds(60)

    fileprivate func withManifests(_ use: ([ManifestFile]) async throws -> JSONValue) async throws -> JSONValue {
        let text: [UInt8] = try await exchange.readAll(limit: Limits.manifestBytes)
        try setKey(body: text)
        let file = ManifestFile(name: "body", text: text)
        do { return try await use([file]) } catch let failure as ManifestFailure {
            throw CoterieError(.badInput, failure.description)
        }
    }

    fileprivate func apply(_ files: [ManifestFile]) async throws -> JSONValue {
        let request = try ApplyRequest(files: files)
        var warnings = request.draft.notes.map(\.description)
        let response =
            parameters.isSet("dryRun") ? try request.dryRun() : try await api.apply(request) { warnings.append($0) }
        let objects: [JSONValue] = response.items.map {
            ["kind": .string($0.object.kind), "name": .string($0.object.name), "outcome": .string($0.outcome.rawValue)]
        }
        return ["objects": .array(objects), "warnings": .array(warnings.map { .string($0) })]
    }

    fileprivate func delete(_ request: DeleteRequest) async throws -> JSONValue {
        ["objects": .array(try await api.delete(request) { _ in }.documents)]
    }
}
