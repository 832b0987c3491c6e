// References to environment variables in the command of a container.

/// Expands references as Kubernetes does: `$(NAME)` becomes the variable's value if there is one, `$$` becomes `$`, and
/// everything else stays.
public func expandReferences(_ text: String, _ values: [String: String]) -> String {
    guard text.utf8.contains(UInt8(ascii: "$")) else { return text }
    var result = ""
    var rest = text[...]
    while let dollar = rest.firstIndex(of: "$") {
        result += rest[..<dollar]
        rest = rest[rest.index(after: dollar)...]
        if rest.first == "$" {
            result += "$"
            rest = rest.dropFirst()
        } else if rest.first == "(", let end = rest.firstIndex(of: ")"),
            let value = values[String(rest[..<end].dropFirst())]
        {
            result += value
            rest = rest[rest.index(after: end)...]
        } else {
            result += "$"
        }
    }
    return result + rest
}

/// The text that ``expandReferences(_:_:)`` turns back into `text`, whatever variables exist. Use it for text that a user did not
/// write as part of a container's command.
public func escapingReferences(_ text: String) -> String {
    var result: String = ""
    for character in text {
        if result.last == "$", character == "$" || character == "(" { result.append("$") }
        result.append(character)
    }
    return result
}
