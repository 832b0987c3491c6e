// Applies and deletes manifests.
import API
import EventLoop
import Model

/// What ``Cluster/apply(_:named:skippingUnsupported:)`` did.
public struct ApplyResult: Hashable, Sendable {
    public enum Outcome: String, Hashable, Sendable { case created, configured, unchanged }

    public struct Object: Hashable, Sendable {
        /// The object's kind, as in a manifest, such as `Deployment`.
        public var kind: String
        public var name: String
        public var outcome: Outcome
    }

    /// The objects, in the order in which they were applied.
    public var objects: [Object]
    /// Fields that have no effect, and objects that were skipped.
    public var warnings: [String]
}

extension Cluster {
    /// Creates or changes the objects of a manifest, as `coterie apply` does. A mistake in the text throws `badInput` with
    /// its line and column, and changes nothing.
    ///
    ///     let result = try await cluster.apply(yaml, named: "shop.yaml")
    ///
    /// - Parameters:
    ///   - manifest: YAML or JSON, with any number of documents.
    ///   - name: for error messages.
    ///   - skippingUnsupported: leave out, with a warning, the kinds and fields that Coterie lacks.
    @discardableResult
    public nonisolated func apply(
        _ manifest: String, named name: String = "manifest", skippingUnsupported: Bool = false
    ) async throws -> ApplyResult {
        let file = ManifestFile(name: name, text: Array(manifest.utf8), skipsUnsupported: skippingUnsupported)
        // Parse on the caller's thread, so as not to delay the event loop, which renews leases.
        let parsed = Result { try ApplyRequest(files: [file]) }
        return try await operations.run { api in
            let request = try parsed.get()
            var warnings: [String] = request.draft.notes.map(\.description)
            let objects = try await api.apply(request) { warnings.append($0) }.items.map { item in
                ApplyResult.Object(
                    kind: item.object.kind, name: item.object.name,
                    outcome: ApplyResult.Outcome(rawValue: item.outcome.rawValue) ?? .configured)
            }
            return ApplyResult(objects: objects, warnings: warnings)
        }
    }

    /// Deletes the objects of a manifest, with their pods. Stops at the first one that cannot be deleted.
    public nonisolated func delete(
        manifest: String, named name: String = "manifest", skippingUnsupported: Bool = false
    ) async throws {
        let file = ManifestFile(name: name, text: Array(manifest.utf8), skipsUnsupported: skippingUnsupported)
        let parsed = Result { try DeleteRequest(files: [file], claimTimeout: operations.timeout) }
        _ = try await operations.run { try await $0.delete(parsed.get()) { warn(of: $0, keptFor: $1) } }
    }

    /// Deletes one object with its pods. Throws `notFound` if there is none. If other jobs have yet to read the results of a
    /// deleted job, a warning on standard error names them.
    /// - Parameter kind: as in a manifest, such as `Deployment`.
    public nonisolated func delete(kind: String, name: String) async throws {
        let request = DeleteRequest(objects: [ObjectName(kind: kind, name: name)], claimTimeout: operations.timeout)
        _ = try await operations.run { try await $0.delete(request) { warn(of: $0, keptFor: $1) } }
    }
}

private func warn(of deleted: ObjectName, keptFor keepers: [String]) {
    guard !keepers.isEmpty else { return }
    let text: String = "gather \(deleted.name) is deleted; its results are kept for: \(keepers.joined(separator: ", "))"
    _ = writeAll(2, Array("coterie: warning: \(text)\n".utf8))
}
