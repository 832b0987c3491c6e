// The public declarations that CoterieClient gained in ce0d12e9. See ReleasedClientAPI.swift.
import CoterieClient

private enum ReleasedPipelineAPI {
    static func pin<Root, Value>(_: Root.Type, _: Value.Type, _: WritableKeyPath<Root, Value>...) {}

    static func values() {
        pin(ScatterOptions.self, [String].self, \.after)
        pin(GatherStatus.self, String?.self, \.submittedAt)
        pin(GatherStatus.self, [String].self, \.sourceWarnings)
        pin(GatherStatus.Failure.self, String.self, \.input)
    }

    static func joining(_ cluster: Cluster, sources: [String]) async throws {
        let _: Gather = try await cluster.scatter("", each: sources)
        let _: Gather = try await cluster.scatter("", each: sources, options: ScatterOptions())
    }
}
