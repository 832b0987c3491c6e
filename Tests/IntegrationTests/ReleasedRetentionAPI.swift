// The public declarations that CoterieClient gained in 7e7d89d6. See ReleasedClientAPI.swift.
import CoterieClient

private enum ReleasedRetentionAPI {
    static func values() { let _: WritableKeyPath<ScatterOptions, Bool> = \.intermediate }
}
