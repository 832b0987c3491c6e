// Deletes objects with their pods.
import Client
import EventLoop
import Manifests
import Model
import Scheduling
import Wire

public struct DeleteRequest: Hashable, Sendable {
    public var objects: [ObjectName]
    /// How long the deletion of a PersistentVolumeClaim waits for terminating pods that still use the claim.
    public var claimTimeout: TimeSpan

    public init(objects: [ObjectName], claimTimeout: TimeSpan) {
        self.objects = objects
        self.claimTimeout = claimTimeout
    }

    /// Deletes what manifests describe.
    public init(files: [ManifestFile], claimTimeout: TimeSpan) throws(ManifestFailure) {
        let objects: [ManifestObject] = try files.parse(mayLackObjects: true).objects
        self.init(objects: objects.map { ObjectName(kind: $0.kind, name: $0.name) }, claimTimeout: claimTimeout)
    }
}

public struct DeleteResponse: Hashable, Sendable {
    /// The objects, in the order in which they were deleted.
    public var deleted: [ObjectName]
    /// For each deleted job whose results are kept, the ids of the other jobs that still need to read those results.
    public var keptFor: [ObjectName: [String]] = [:]

    /// One JSON document for each deleted object.
    package var documents: [JSONValue] {
        deleted.map { object in
            var members: JSONMembers = .pairs(["kind": .string(object.kind), "name": .string(object.name)])
            members.value("keptFor", keptFor[object].map { JSONValue.strings($0) })
            return .object(members)
        }
    }
}

private enum Deletion {
    case command(SchedulingCommand)
    case claim
    case scatterGather

    init(_ object: ObjectName) throws(CoterieError) {
        switch object.kind {
        case "Pod": self = .command(.deletePods([object.name]))
        case "Service": self = .command(.deleteService(object.name))
        case "PersistentVolumeClaim": self = .claim
        case "Gather", "ScatterGather": self = .scatterGather
        case let kind where PatternKind.all.contains { $0.name == kind }:
            self = .command(.deleteOwned(.pattern(kind: kind, name: object.name)))
        default:
            guard let kind = ConfigReference.Kind(rawValue: object.kind) else {
                throw CoterieError(
                    .badInput, "unknown kind \(object.kind)", hint: "write it as in a manifest, such as Deployment")
            }
            self = .command(.deleteConfig(ConfigReference(kind, object.name)))
        }
    }

    var isClaim: Bool { if case .claim = self { true } else { false } }
}

extension ClusterAPI {
    /// Checks all kinds before it deletes anything, and stops at the first object that cannot be deleted.
    /// - Parameter onDeleted: is called after each deletion, so the caller knows what is gone if a later deletion
    ///   fails.
    public func delete(_ request: DeleteRequest, onDeleted: (ObjectName) -> Void)
        async throws(CoterieError) -> DeleteResponse
    {
        try await delete(request, onDeletedWithKeepers: { object, _ in onDeleted(object) })
    }

    /// - Parameter onDeleted: is called after each deletion. For a scatter job, the second argument has the ids of the
    ///   other jobs that still need to read its results.
    package func delete(_ request: DeleteRequest, onDeletedWithKeepers onDeleted: (ObjectName, [String]) -> Void)
        async throws(CoterieError) -> DeleteResponse
    {
        var keptFor: [ObjectName: [String]] = [:]
        var steps: [(object: ObjectName, deletion: Deletion)] = []
        for object in request.objects { steps.append((object, try Deletion(object))) }
        // Delete the claims last, because the pods of the other objects use them.
        steps = steps.filter { !$0.deletion.isClaim } + steps.filter(\.deletion.isClaim)
        for (number, (object, deletion)) in steps.enumerated() {
            let api = forObject(number)
            switch deletion {
            case .command(let command): try await client.schedule(command, key: api.key)
            case .claim: try await deleteClaim(object.name, within: request.claimTimeout)
            case .scatterGather:
                do {
                    let keepers: [String] = try await api.deleteScatterGather(object.name)
                    if !keepers.isEmpty { keptFor[object] = keepers }
                } catch {
                    guard error.code == .notFound, object.kind == "ScatterGather",
                        (try? await standingRoots(object.name)) != nil
                    else { throw error }
                    try await deleteStandingService(object.name)
                }
            }
            onDeleted(object, keptFor[object] ?? [])
        }
        return DeleteResponse(deleted: steps.map(\.object), keptFor: keptFor)
    }

    private func deleteStandingService(_ name: String) async throws(CoterieError) {
        for (kind, name) in StandingService(name: name).objects {
            guard case .command(let command) = try Deletion(ObjectName(kind: kind, name: name)) else { continue }
            do { try await client.schedule(command) } catch { if error.code != .notFound { throw error } }
        }
    }

    private func deleteClaim(_ name: String, within timeout: TimeSpan)
        async throws(CoterieError)
    {
        let end: MonotonicTime = loop.now + timeout
        while true {
            do {
                try await client.schedule(.deleteClaim(name))
                return
            } catch {
                // The retries carry no idempotency key, because their number varies. So in a repeated operation the
                // claim may be gone already, which counts as success.
                if error.code == .notFound, key != nil { return }
                guard error.code == .busy, loop.now < end else { throw error }
                await loop.sleep(.milliseconds(100))
            }
        }
    }
}
