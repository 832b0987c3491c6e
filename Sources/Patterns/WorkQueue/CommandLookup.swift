// A job's command runs in a different directory from the one in which the user typed it. This file makes relative
// script paths absolute, so that they still work.
import Glibc

private let interpreters: Set<Substring> = ["sh", "bash", "dash", "zsh", "python", "node", "ruby", "perl", "php"]

/// Makes the path of the program absolute if it names a file in `directory`. If the program is an interpreter, does the
/// same for its script: `python job.py` becomes `python DIRECTORY/job.py`. A command of one element is a shell line,
/// and is examined only up to its first operator, such as `|` or `;`.
func anchored(_ command: [String], in directory: String) -> [String] {
    let isLine = command.count == 1
    let words: [Substring] =
        isLine
        ? command[0].prefix { !"\n;|&<>".contains($0) }.split(whereSeparator: \.isWhitespace) : command.map { $0[...] }
    guard let program = words.first else { return command }
    var places = program.contains("/") ? [0] : []
    let name = (program.split(separator: "/").last ?? "").prefix { $0.isLetter }
    if interpreters.contains(name), let script = words.dropFirst().firstIndex(where: { !$0.hasPrefix("-") }),
        !words[..<script].contains(where: { ["-c", "-e", "-m"].contains($0) })
    {
        places.append(script)
    }
    var command = command
    for place in places.reversed() {
        let word = words[place]
        var info = stat()
        guard !word.hasPrefix("/"), stat("\(directory)/\(word)", &info) == 0, info.st_mode & S_IFMT == S_IFREG else {
            continue
        }
        if isLine {
            let offset = word.base.utf8.distance(from: word.base.startIndex, to: word.startIndex)
            let line = Array(command[0].utf8)
            let quoted = directory.split(separator: "'", omittingEmptySubsequences: false).joined(separator: "'\\''")
            command[0] = String(decoding: line[..<offset] + Array("'\(quoted)'/".utf8) + line[offset...], as: UTF8.self)
        } else {
            command[place] = "\(directory)/\(word)"
        }
    }
    return command
}
