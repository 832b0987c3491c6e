// What the options of a job mean for the numbering and the variables of its shards.

extension ScatterGatherSpec {
    /// How many shards each file, folder or row makes: one for each combination of values in the parameter grid.
    public var shardsPerInput: Int { shardsAreFiles && !grid.isEmpty ? (try? Grid(grid).count) ?? 1 : 1 }

    /// Whether the job's shards come from other jobs, so that its client sends no input.
    public var takesInputFromJob: Bool { fromJob != nil || !eachJobs.isEmpty }

    /// Whether the job takes data from other jobs, or waits for them.
    public var hasSources: Bool { takesInputFromJob || !fileFrom.isEmpty || !afterJobs.isEmpty }

    /// The number of shards given with `--index`. Nil for other sharders, and for a grid, which also uses an index.
    public var indexCount: Int? {
        if case .index(let count) = sharder, grid.isEmpty { count } else { nil }
    }

    /// The variables that a job with the result cache does not give its commands, because they differ between jobs that
    /// may share cached results.
    public var withheldVariables: [String] {
        guard cache else { return [] }
        return ["COTERIE_JOB", "COTERIE_DEADLINE_MILLISECONDS"]
            + (indexCount == nil ? ["COTERIE_SHARD", "COTERIE_SHARDS"] : [])
    }

    /// Adapts the environment of a setup or leaf command for a job that uses the result cache.
    public func withholding(_ variables: [String: String]) -> [String: String] {
        guard cache else { return variables }
        var variables: [String: String] = variables
        // With the cache, the root does not report the total number of shards until it has looked up all of them, but
        // shards start earlier. So take the total from `--index`.
        if let indexCount, variables["COTERIE_SHARD"] != nil { variables["COTERIE_SHARDS"] = "\(indexCount)" }
        for name in withheldVariables { variables[name] = nil }
        return variables
    }

    /// Why the commands cannot use the cache; nil if they can.
    public var cacheViolation: String? {
        guard cache else { return nil }
        for (role, command) in [("leaf", leaf), ("setup", setup ?? "")] {
            let words: [Substring] = command.split { !$0.isASCII || !$0.isLetter && !$0.isNumber && $0 != "_" }
            guard let name = withheldVariables.first(where: { words.contains($0[...]) }) else { continue }
            let reason: String =
                name.hasPrefix("COTERIE_SHARD")
                ? "it would change when an input is added; name results after the input, or use --index"
                : "it would change from job to job"
            return "the \(role) names \(name), which is not set with --cache (\(reason))"
        }
        return nil
    }
}

extension ScatterGatherSpec {
    /// The variables that limit the threads of numerical libraries.
    public static let threadVariables: [String] = [
        "OMP_NUM_THREADS", "OPENBLAS_NUM_THREADS", "GOTO_NUM_THREADS", "MKL_NUM_THREADS", "BLIS_NUM_THREADS",
        "VECLIB_MAXIMUM_THREADS", "NUMEXPR_NUM_THREADS", "NUMBA_NUM_THREADS", "RAYON_NUM_THREADS",
    ]
}
