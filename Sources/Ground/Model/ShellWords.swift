// Shell quoting for the commands that error hints and problem reports suggest.

/// The text as one word of a POSIX shell.
public func shellQuoted(_ text: String) -> String {
    let isPlain = text.allSatisfy { $0.isASCII && ($0.isLetter || $0.isNumber || "_-+./:,@".contains($0)) }
    if isPlain, !text.isEmpty { return text }
    return "'" + text.unicodeScalars.map { $0 == "'" ? "'\\''" : String($0) }.joined() + "'"
}
