// `--out-name`: the file name of an output, made from that of its input. No I/O.
import Model

public struct OutputName: Hashable, Sendable {
    private let pattern: String

    /// `{name}` stands for the input's file name, and `{stem}` for that name without its last extension.
    public init(text: String) throws(CoterieError) {
        pattern = text
        let sample: String = name(for: "x")
        guard !sample.isEmpty, !sample.hasPrefix("."), !sample.contains(where: "/{}".contains) else {
            throw CoterieError(
                .badInput, "not a file name",
                hint: "write a name such as orders.csv, {stem}.csv or {name}.txt, without a slash or a leading dot")
        }
    }

    /// The output name for an input. Any directory part of the input's name is kept unchanged.
    func name(for input: String) -> String {
        let start: String.Index = input.lastIndex(of: "/").map { input.index(after: $0) } ?? input.startIndex
        let file: Substring = input[start...]
        let stem: Substring = file[..<(file.dropFirst().lastIndex(of: ".") ?? file.endIndex)]
        var result = String(input[..<start])
        var rest: Substring = pattern[...]
        while let next = rest.first {
            let match = [("{name}", file), ("{stem}", stem)].first { rest.hasPrefix($0.0) }
            result += match.map { String($0.1) } ?? String(next)
            rest = rest.dropFirst(match?.0.count ?? 1)
        }
        return result
    }
}
