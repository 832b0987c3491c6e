// Finds a file that a failed command has missed although the client has it, so that the job probably should ship it.
import Model
import ScatterCore
import ScatterJobs

enum UnshippedFile {
    /// - Parameter labels: the names of the failed shards. A shard's own input file is always shipped.
    /// - Parameter exists: whether the client has a file or folder at this path.
    static func advice(for job: ScatterJob, labels: [String], exists: (String) -> Bool) -> String? {
        // With `--each`, the leaf lists the source's files. Shipping a missing one would skip the source's work on it.
        guard job.spec.here == nil, !job.chain.isEach, !job.failures.contains(where: { $0.cause == .exited(127) })
        else { return nil }
        let missed: [String] = job.failures.prefix(GatherReport.told).flatMap { paths(missedIn: $0.standardError) }
        guard let path = missed.first(where: { !(job.spec.shardsAreFiles && labels.contains($0)) && exists($0) })
        else { return nil }
        return "a leaf has only the files of its host or image, and those that the job ships: "
            + "if it needs \(path.debugDescription), add --file PATH, --workdir DIR or --files PATTERN"
    }

    /// The words that may be a missing path. Programs put their own name first.
    private static func paths(missedIn standardError: String) -> [String] {
        let lines: [Substring] = standardError.split(separator: "\n").filter {
            $0.contains("No such file") && !LoaderError.isReported(in: String($0))
        }
        return lines.flatMap { line -> [String] in
            let rest: Substring = line.drop { $0 != ":" }
            let names: [Substring] = rest.split { " :'\"`‘’".contains($0) } + rest.split { ":'\"`‘’".contains($0) }
            return names.map { name in
                // Python reports the absolute path in the leaf's working directory.
                let start: Substring.Index? = name.first == "/" ? name.firstRange(of: "/work/")?.upperBound : nil
                return String(name[(start ?? name.startIndex)...].drop { $0 == " " })
            }
        }
    }
}
