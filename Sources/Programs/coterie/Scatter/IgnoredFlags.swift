// Options of `coterie scatter` that are accepted but have no effect.
import Model

extension ScatterCommand {
    /// Scripts override a default by repeating an option, so that is only a warning. Throws if input would be left out.
    /// - Parameter words: the command line.
    func ignoredFlags(in words: [String]) throws(CoterieError) -> [String] {
        var warnings: [String] = []
        for (option, values) in singleValues(in: words).sorted(by: { $0.key < $1.key }) where values.count > 1 {
            guard option != "--input" else {
                throw CoterieError(
                    .badInput, "--input is given more than once, but a job has one input",
                    hint: "join the files with: cat A B | coterie scatter …, or make each a shard with --files")
            }
            warnings.append("\(option) is given more than once, and only its last value counts")
        }
        for (option, pairs) in [("--env", flags.env), ("--on", on)] {
            let values: [Substring: [String]] = Dictionary(grouping: Set(pairs)) { $0.prefix { $0 != "=" } }
            for name in values.filter({ $0.value.count > 1 }).keys.sorted() {
                warnings.append("\(option) \(name) is given more than once, and only one of its values counts")
            }
        }
        if source.decompress, !source.files.isEmpty {
            warnings.append(#"--decompress has no effect on --files (decompress "$1" in the leaf)"#)
        } else if source.decompress, flags.index != nil || !source.grid.isEmpty {
            warnings.append("--decompress has no effect, because the job has no input")
        }
        for (option, isGiven) in [("--summary", output.summary != nil), ("--propagate", output.propagate)]
        where isGiven && detach {
            warnings.append("\(option) has no effect with --detach (give it to: coterie gather attach ID)")
        }
        if output.out != nil, flags.streamLeaf, flags.merge == nil {
            warnings.append("--out has no effect, because a stream leaf cannot return files")
        }
        return warnings
    }

    /// The different values of each option that takes one.
    private func singleValues(in words: [String]) -> [String: Set<String>] {
        let options = Set(Coterie.singleOptions(of: self))
        var values: [String: Set<String>] = [:]
        var rest: ArraySlice<String> = words[...]
        while let word = rest.popFirst() {
            let option = String(word.prefix { $0 != "=" })
            guard options.contains(option) else { continue }
            let value: String = word == option ? rest.popFirst() ?? "" : String(word.dropFirst(option.count + 1))
            values[option, default: []].insert(value)
        }
        return values
    }
}
