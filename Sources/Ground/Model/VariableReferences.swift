// References to environment variables in the command and the variables of a container.

/// Expands references as Kubernetes does: `$(NAME)` becomes the variable's value if there is one, `$$` becomes `$`, and
/// everything else stays. Values multiply, so check ``expandedLength(of:_:)`` before expanding with any.
public func expandReferences(_ text: String, _ values: [String: String]) -> String {
    guard text.utf8.contains(UInt8(ascii: "$")) else { return text }
    var result: [UInt8] = []
    scanReferences(in: text, values, plain: { result += $0 }, value: { result += $0.utf8 })
    return String(decoding: result, as: UTF8.self)
}

/// The bytes that ``expandReferences(_:_:)`` would return, given the lengths of the values.
public func expandedLength(of text: String, _ lengths: [String: Int]) -> Int {
    var length: Int = 0
    scanReferences(in: text, lengths, plain: { length += $0.count }, value: { length += $0 })
    return length
}

/// Passes on the pieces of the expanded text in order, in time that is linear in the text.
private func scanReferences<Value>(
    in text: String, _ values: [String: Value], plain: (ArraySlice<UInt8>) -> Void, value: (Value) -> Void
) {
    let (dollar, opening, closing): (UInt8, UInt8, UInt8) = (UInt8(ascii: "$"), UInt8(ascii: "("), UInt8(ascii: ")"))
    var rest: ArraySlice<UInt8> = ArraySlice(text.utf8)
    while let at = rest.firstIndex(of: dollar) {
        plain(rest[..<at])
        let after: ArraySlice<UInt8> = rest[(at + 1)...]
        // No name has a `$`, so the search for its end stops at the next one, and no byte is searched twice.
        if after.first == opening, let end = after.firstIndex(where: { $0 == closing || $0 == dollar }),
            after[end] == closing, let found = values[String(decoding: after[..<end].dropFirst(), as: UTF8.self)]
        {
            value(found)
            rest = after[(end + 1)...]
        } else {
            plain(rest[at...at])
            rest = after.first == dollar ? after.dropFirst() : after
        }
    }
    plain(rest)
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
