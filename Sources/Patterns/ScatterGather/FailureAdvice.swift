// Remedies for a command that failed because its surroundings differ from a plain shell's. The leaf adds them to the command's
// standard error, so every client shows them. They never change an outcome.
import Model

struct FailureAdvice {
    /// The command's working directory.
    let directory: String
    /// The directory `$COTERIE_OUT`; nil for a setup, which has none.
    let results: String?

    func lines(after standardError: [UInt8]) -> [String] {
        let said = String(decoding: standardError.suffix(GatherFailure.standardErrorBytes), as: UTF8.self)
        var lines: [String] = []
        if directory == NodeFiles.work, said.lowercased().contains("cross-device link") {
            lines.append(
                "the job's files are in an overlay, where shipped folders and files in /tmp cannot be renamed; "
                    + "--copy-files gives each leaf a plain copy")
        }
        if said.contains("Illegal seek") {
            lines.append(
                "standard output is a pipe; if the program must seek in it, use: PROGRAM > /tmp/out && cat /tmp/out")
        }
        if let folder = missingFolder(in: said) {
            lines.append(
                "$COTERIE_OUT has no folder \(folder.debugDescription); create it with mkdir -p, "
                    + "or drop the folders of $1 with \"${1##*/}\"")
        }
        return lines
    }

    /// Finds the first path below ``results`` in the error text, such as `$COTERIE_OUT/plots/a.png`. Returns its top
    /// folder (`plots`) if that folder does not exist; otherwise nil.
    private func missingFolder(in said: String) -> String? {
        guard let results, let start = said.firstRange(of: results + "/")?.upperBound else { return nil }
        let name: Substring = said[start...].prefix { $0 != "/" && $0 != ":" && !$0.isNewline }
        guard said[name.endIndex...].first == "/", FileStamp(RawPath(results + "/" + name)) == nil else { return nil }
        return String(name)
    }
}
