// Builds JSON objects that a dictionary literal cannot express: those with optional members or with several parts.

/// The members of an object, in order.
public typealias JSONMembers = [JSONValue.Member]

extension [JSONValue.Member] {
    /// Keeps the order of the literal, and its nulls.
    package static func pairs(_ pairs: KeyValuePairs<String, JSONValue>) -> JSONMembers {
        pairs.map { JSONValue.Member($0.key, $0.value) }
    }

    package mutating func add(_ pairs: KeyValuePairs<String, JSONValue>) {
        append(contentsOf: JSONMembers.pairs(pairs))
    }

    // MARK: - Members that are left out if they are nil, false or empty

    package mutating func value(_ key: String, _ value: JSONValue?) {
        if let value { append(JSONValue.Member(key, value)) }
    }

    /// Keeps an empty string.
    package mutating func text(_ key: String, _ text: String?) { if let text { value(key, .string(text)) } }
    package mutating func text(_ key: String, unlessEmpty text: String) {
        if !text.isEmpty { value(key, .string(text)) }
    }
    package mutating func flag(_ key: String, _ holds: Bool) { if holds { value(key, .bool(true)) } }
    package mutating func items(_ key: String, _ items: [JSONValue]) { if !items.isEmpty { value(key, .array(items)) } }
    package mutating func texts(_ key: String, _ texts: [String]) { if !texts.isEmpty { value(key, .strings(texts)) } }

    package mutating func object(_ key: String, _ members: JSONMembers) {
        if !members.isEmpty { value(key, .object(members)) }
    }

    package mutating func dictionary(_ key: String, _ texts: [String: String]) {
        if !texts.isEmpty { value(key, JSONValue(texts)) }
    }
}

extension JSONValue {
    package static func strings(_ texts: some Sequence<String>) -> JSONValue { .array(texts.map { .string($0) }) }

    /// This object with one more member.
    package func adding(_ key: String, _ value: JSONValue) -> JSONValue { adding([Member(key, value)]) }
    package func adding(_ members: JSONMembers) -> JSONValue { .object((objectValue ?? []) + members) }
}
