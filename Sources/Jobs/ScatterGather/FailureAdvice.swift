// Remedies for a command that failed because its surroundings differ from a plain shell's. The leaf adds them to the command's
// standard error, so every client shows them. They never change an outcome.
import Client
import Model
import ScatterCore

struct FailureAdvice {
    /// The command's working directory.
    let directory: String
    /// The directory `$COTERIE_OUT`; nil for a setup, which has none.
    let results: String?
    /// In a job with `each`: the files that the earlier stages have returned for this shard.
    var returnedPaths: [String]?

    private static let listedPaths: Int = 8
    static let viewAdvice: String? = environmentVariable(ContainerSpec.viewAdviceVariable)

    func lines(after standardError: [UInt8]) -> [String] {
        let said = String(decoding: standardError.suffix(GatherFailure.standardErrorBytes), as: UTF8.self)
        var lines: [String] = []
        if directory == NodeFiles.work, said.lowercased().contains("cross-device link") {
            lines.append(
                "the job's files are in an overlay, where shipped folders and files in /tmp cannot be renamed; "
                    + "--copy-files gives each leaf a plain copy")
        }
        if said.contains("Illegal seek") {
            let file: String = PlainContainer.isCurrent ? "$TMPDIR/out" : "/tmp/out"
            lines.append(
                "standard output is a pipe; if the program must seek in it, use: PROGRAM > \(file) && cat \(file)")
        }
        if LoaderError.isReported(in: said) {
            lines.append(
                "install that library where the job runs, or name its folder with --env LD_LIBRARY_PATH=DIR; "
                    + (PlainContainer.isCurrent
                        ? "if the variables of your ssh login have changed, run coterie up again"
                        : "on your own hosts, up --like-ssh gives jobs the variables of your ssh login"))
            return lines
        }
        if let folder = missingFolder(in: said) {
            lines.append("$COTERIE_OUT has no folder \(folder.debugDescription); create it with mkdir -p")
        } else if let returnedPaths,
            ["no such file", "cannot open", "does not exist"].contains(where: said.lowercased().contains)
        {
            lines.append(FailureAdvice.list(returnedPaths))
        }
        return lines
    }

    /// This also concerns a command that has succeeded, since a shell continues after `module: not found`.
    static func missingFunction(in standardError: [UInt8]) -> String? {
        guard !PlainContainer.shellFunctions.isEmpty, ResultDoubt(standardError: standardError) == .missingProgram
        else { return nil }
        let said = String(decoding: standardError, as: UTF8.self)
        return PlainContainer.shellFunctions.first { name in
            ["not found", "command not found"].contains { said.contains(": \(name): \($0)") }
        }.map { "\($0) is a function of your login's bash, which /bin/sh drops; add --shell bash" }
    }

    /// This too concerns a command that has succeeded, since a pipeline hides the failure of its first stage.
    static func hiddenFile(in standardError: [UInt8]) -> String? {
        guard let viewAdvice else { return nil }
        let said: String = String(decoding: standardError.suffix(GatherFailure.standardErrorBytes), as: UTF8.self)
            .lowercased()
        return ["no such file", "not found", "cannot open", "can't cd", "does not exist"].contains(where: said.contains)
            ? viewAdvice : nil
    }

    private static func list(_ paths: [String]) -> String {
        let names: String = paths.prefix(listedPaths).map { $0.clipped(100).debugDescription }.joined(separator: ", ")
        let rest: String = paths.count > listedPaths ? " and \(paths.count - listedPaths) more" : ""
        return "for this shard, the source has returned \(paths.isEmpty ? "no file" : names + rest); "
            + "a stage gets only what its source wrote into $COTERIE_OUT, and the scripts that it ships with --file"
    }

    /// Finds the first path below ``results`` in the error text, such as `$COTERIE_OUT/plots/a.png`. Returns its top
    /// folder (`plots`) if that folder does not exist; otherwise nil.
    private func missingFolder(in said: String) -> String? {
        guard let results, let start = said.firstRange(of: results + "/")?.upperBound else { return nil }
        let name: Substring = said[start...].prefix { $0 != "/" && $0 != ":" && !$0.isNewline }
        guard said[name.endIndex...].first == "/", PathStatus(RawPath(results + "/" + name)) == nil else { return nil }
        return String(name)
    }
}
