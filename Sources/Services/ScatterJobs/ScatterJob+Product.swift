// The rule that a job on files must not lose all its work. Its *product* is its output and its returned files.
import Model

extension Cause {
    /// All shards have succeeded, so no retry runs them again.
    public static let noProduct: Cause = Cause(name: "noProduct")
}

extension ScatterJob {
    /// Whether the job fails if it has no product although its commands wrote files. That holds for the shards of
    /// `--files`, unless they work on the user's own directory. Other jobs often run for their side effects.
    public var needsProduct: Bool {
        rules == .checked && spec.shardsAreFiles && !spec.shardsAreRows && !chain.isEach && spec.here == nil
    }

    /// Whether the job has failed in a way that a retry would only repeat. Its error then has the remedy.
    public var hasLastingFailure: Bool { end.failure?.cause == .sourceUnusable || end.failure?.cause == .noProduct }
}

extension GatherFailure {
    /// - Parameter files: who has left which files. Like standard error, that is only for those who may read the results.
    public static func noProduct(discarding files: String) -> GatherFailure {
        GatherFailure(
            shard: nil, node: "", attempts: 1,
            error:
                "the job has no output and has returned no file, and the files that it changed or created were discarded "
                + #"(add --in-place, or write results into $COTERIE_OUT, as in: gzip -c "$1" > "$COTERIE_OUT/$1.gz"; "#
                + "if they are only scratch files, let the command remove them)",
            standardError: files, cause: .noProduct)
    }
}
