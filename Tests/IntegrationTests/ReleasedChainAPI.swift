// The public declarations that CoterieClient gained in 7b2c6727. See ReleasedClientAPI.swift.
import CoterieClient

private enum ReleasedChainAPI {
    static func pin<Root, Value>(_: Root.Type, _: Value.Type, _: WritableKeyPath<Root, Value>...) {}

    static func settings() {
        pin(ScatterOptions.self, Bool.self, \.tagged, \.strict, \.refresh, \.copyFiles)
        pin(ScatterOptions.self, [String].self, \.fileFrom)
        pin(RetryOptions.self, [String: String]?.self, \.nodeSelector)
        pin(RetryOptions.self, Bool?.self, \.copyFiles)
    }

    static func chaining(_ cluster: Cluster, split: ScatterInput.Split, format: ScatterInput.Format) async throws {
        let options = ScatterOptions()
        let _: [Gather] = [
            try await cluster.scatter("", from: "", split),
            try await cluster.scatter("", from: "", split, format: format, options: options),
            try await cluster.scatter("", from: "", files: [""]),
            try await cluster.scatter("", from: "", files: [""], grid: [""], options: options),
        ]
    }
}
