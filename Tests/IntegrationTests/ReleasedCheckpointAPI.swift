// The public declarations that CoterieClient gained in 02bfb184. See ReleasedClientAPI.swift.
import CoterieClient

private enum ReleasedCheckpointAPI {
    static func pin<Root, Value>(_: Root.Type, _: Value.Type, _: WritableKeyPath<Root, Value>...) {}

    static func values() {
        pin(ScatterOptions.self, String?.self, \.checkpoint)
        pin(RetryOptions.self, Double?.self, \.minSuccess)
        pin(RetryOptions.self, Bool?.self, \.keepsCheckpoints)
        pin(Member.self, String?.self, \.condition, \.reason)
    }

    static func saving(_ job: Gather) async throws { let _: [Int] = try await job.saveCheckpoints(to: "") }
}
