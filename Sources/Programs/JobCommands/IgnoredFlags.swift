// Options of `coterie scatter` that are given more than once.
import CommandKit
import Model

extension ScatterCommand {
    /// Returns a warning for each repeated option. Repetition is not an error, because scripts override a default that
    /// way. Throws if input would be left out.
    /// - Parameter words: the command line.
    func ignoredFlags(in words: [String]) throws(CoterieError) -> [String] {
        var warnings: [String] = []
        for (option, values) in singleValues(in: words).sorted(by: { $0.key < $1.key }) where values.count > 1 {
            guard option != "--input" else {
                throw CoterieError(
                    .badInput, "--input is given more than once, but a job has one input",
                    hint: "join the files with: cat A B | coterie scatter …, or make each a shard with --files")
            }
            guard option != "--rows" else {
                throw CoterieError(.badInput, "--rows is given more than once, but a job has one sample sheet")
            }
            guard option != "--from" else {
                throw CoterieError(
                    .badInput, "--from is given more than once, but a job has one input",
                    hint: "to give every shard the files of further jobs, use --file-from")
            }
            warnings.append("\(option) is given more than once, and only its last value counts")
        }
        for (option, pairs) in [("--env", flags.env), ("--on", submission.on)] {
            let values: [Substring: [String]] = Dictionary(grouping: Set(pairs)) { $0.prefix { $0 != "=" } }
            for name in values.filter({ $0.value.count > 1 }).keys.sorted() {
                warnings.append("\(option) \(name) is given more than once, and only one of its values counts")
            }
        }
        return warnings
    }

    /// The different values of each option that takes one.
    private func singleValues(in words: [String]) -> [String: Set<String>] {
        let options = Set(singleOptions(of: self, ifRepeatedIn: words))
        var values: [String: Set<String>] = [:]
        var rest: ArraySlice<String> = words[...]
        while let word = rest.popFirst() {
            let option = String(word.prefix { $0 != "=" })
            guard options.contains(option) else { continue }
            if word == "--here", rest.first?.hasPrefix("-") != false { continue }
            let value: String = word == option ? rest.popFirst() ?? "" : String(word.dropFirst(option.count + 1))
            values[option, default: []].insert(value)
        }
        return values
    }
}
