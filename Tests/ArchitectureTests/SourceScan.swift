/// What one Swift file declares and which names occur in it, found in one pass over its bytes. Comments and texts do not
/// count, except for the code in a text's interpolations.
struct SourceScan {
    /// Where a declaration can be used.
    enum Reach { case file, target, everywhere }

    struct Declaration {
        var name: String
        /// The name as a key of ``names``.
        var key: UInt64
        var line: Int
        var reach: Reach
    }

    /// How often each name occurs, by ``key(_:)``. Numbers are quicker to look up than strings.
    private(set) var names: [UInt64: Int] = [:]
    private(set) var declarations: [Declaration] = []

    private enum Keyword { case declaration, requirements, enumeration, enumerationCase, modifier, wide, narrow }

    private static let keywords: [UInt64: Keyword] = {
        var keywords: [UInt64: Keyword] = [
            key("enum"): .enumeration, key("case"): .enumerationCase, key("protocol"): .requirements,
        ]
        for word in ["func", "var", "let", "struct", "class", "actor", "typealias"] {
            keywords[key(word)] = .declaration
        }
        for word in ["public", "package", "open"] { keywords[key(word)] = .wide }
        for word in ["private", "fileprivate"] { keywords[key(word)] = .narrow }
        for word in [
            "static", "final", "mutating", "lazy", "weak", "unowned", "override", "indirect", "nonisolated", "set",
            "unsafe",
        ] {
            keywords[key(word)] = .modifier
        }
        return keywords
    }()

    private let bytes: [UInt8]
    private var at = 0
    private var line = 1
    private var parentheses = 0
    /// For each open brace: the reach of the cases, if the brace belongs to an enumeration.
    private var braces: [Reach?] = []
    private var reach = Reach.target
    /// The protocol that is being declared, whose requirements have its reach, and the number of open braces in its body.
    private var requirements: (reach: Reach, depth: Int)?
    private var isNameNext = false
    /// The reach of an enumeration whose brace comes next.
    private var enumeration: Reach?
    /// The depth of parentheses of a list of cases, in which a comma precedes the next case.
    private var caseList: Int?

    init(_ bytes: [UInt8]) {
        self.bytes = bytes
        code(inText: false)
    }

    static func key(_ name: String) -> UInt64 { key(Array(name.utf8), 0, name.utf8.count) }

    private static func key(_ bytes: [UInt8], _ start: Int, _ end: Int) -> UInt64 {
        var key: UInt64 = 0xCBF2_9CE4_8422_2325
        var i = start
        while i < end {
            key = (key ^ UInt64(bytes[i])) &* 0x100_0000_01B3
            i += 1
        }
        return key
    }

    private func byte(_ offset: Int) -> UInt8 { at + offset < bytes.count ? bytes[at + offset] : 0 }

    private func isWord(_ byte: UInt8) -> Bool {
        (byte | 32 >= 97 && byte | 32 <= 122) || (byte >= 48 && byte <= 57) || byte == 95 || byte >= 128
    }

    /// Reads code to the end of the file, or of an interpolation.
    private mutating func code(inText: Bool) {
        let outside = parentheses
        while at < bytes.count {
            let next = bytes[at]
            if next == 32 {
                at += 1
            } else if next == 10 {
                at += 1
                line += 1
            } else if isWord(next) {
                word()
            } else if next == UInt8(ascii: "\"") || next == UInt8(ascii: "#") {
                text()
            } else if next == UInt8(ascii: "/"), byte(1) == UInt8(ascii: "/") {
                while at < bytes.count, bytes[at] != 10 { at += 1 }
            } else if next == UInt8(ascii: "/"), byte(1) == UInt8(ascii: "*") {
                while at < bytes.count, byte(0) != UInt8(ascii: "*") || byte(1) != UInt8(ascii: "/") {
                    if bytes[at] == 10 { line += 1 }
                    at += 1
                }
                at += 2
            } else {
                at += 1
                if inText, next == UInt8(ascii: ")"), parentheses == outside { return }
                mark(next)
            }
        }
    }

    /// Reads a text with its quotes, or a lone `#`.
    private mutating func text() {
        isNameNext = false
        var hashes = 0
        while byte(hashes) == UInt8(ascii: "#") { hashes += 1 }
        at += hashes
        guard byte(0) == UInt8(ascii: "\"") else { return }
        let quotes = byte(1) == UInt8(ascii: "\"") && byte(2) == UInt8(ascii: "\"") ? 3 : 1
        at += quotes
        while at < bytes.count {
            if bytes[at] == 10 { line += 1 }
            if bytes[at] == UInt8(ascii: "\\"), (0..<hashes).allSatisfy({ byte(1 + $0) == UInt8(ascii: "#") }) {
                let isCode = byte(1 + hashes) == UInt8(ascii: "(")
                at += 2 + hashes
                if isCode { code(inText: true) }
            } else if bytes[at] == UInt8(ascii: "\""),
                (0..<quotes).allSatisfy({ byte($0) == UInt8(ascii: "\"") }),
                (0..<hashes).allSatisfy({ byte(quotes + $0) == UInt8(ascii: "#") })
            {
                at += quotes + hashes
                return
            } else {
                at += 1
            }
        }
    }

    private mutating func word() {
        let start = at
        while at < bytes.count, isWord(bytes[at]) { at += 1 }
        let key = SourceScan.key(bytes, start, at)
        names[key, default: 0] += 1
        let keyword = SourceScan.keywords[key]
        if isNameNext, keyword == nil { declare(String(decoding: bytes[start..<at], as: UTF8.self), key) }
        isNameNext = false
        switch keyword {
        case .declaration: isNameNext = true
        case .requirements: (isNameNext, requirements) = (true, (reach, braces.count + 1))
        case .enumeration:
            isNameNext = true
            enumeration = reach
        case .enumerationCase:
            guard case .some(.some) = braces.last else { break }
            isNameNext = true
            caseList = parentheses
        case .wide: reach = .everywhere
        // `private(set)` says nothing about reading.
        case .narrow: if byte(0) != UInt8(ascii: "(") { reach = .file }
        case .modifier: break
        case nil: reach = .target
        }
        if keyword != nil, keyword != .enumerationCase { caseList = nil }
    }

    private mutating func declare(_ name: String, _ key: UInt64) {
        var own = reach
        if let requirements, requirements.depth == braces.count { own = requirements.reach }
        if caseList != nil, case .some(.some(let ofEnumeration)) = braces.last { own = ofEnumeration }
        declarations.append(Declaration(name: name, key: key, line: line, reach: own))
    }

    private mutating func mark(_ byte: UInt8) {
        switch byte {
        case UInt8(ascii: "`"): return
        case UInt8(ascii: "("): parentheses += 1
        case UInt8(ascii: ")"): parentheses -= 1
        case UInt8(ascii: "{"):
            braces.append(enumeration)
            enumeration = nil
            caseList = nil
        case UInt8(ascii: "}"):
            if requirements?.depth == braces.count { requirements = nil }
            _ = braces.popLast()
            caseList = nil
        case UInt8(ascii: ",") where caseList == parentheses:
            isNameNext = true
            return
        default: break
        }
        isNameNext = false
    }
}
