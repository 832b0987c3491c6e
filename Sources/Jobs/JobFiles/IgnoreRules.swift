// The rules of gitignore(5) that hold in one directory. Git's index and the user's global ignore file are not read.
import Glibc
import Model
import Transport
import Wire

struct IgnoreRules {
    private struct Rule {
        var pattern: PathPattern
        /// The number of path components of the directory that the rule is relative to. Nil if the rule matches names
        /// at any depth.
        var anchor: Int?
        var isNegated: Bool
        var needsDirectory: Bool
    }

    /// A later rule overrides an earlier one.
    private var rules: [Rule] = []
    /// The components of the directory's absolute path.
    private var directory: [String] = []

    /// Loads the rules that apply inside a directory, including those of the enclosing repository. If the repository
    /// ignores the directory itself, only the directory's own rules are loaded, because the user has explicitly asked
    /// for it.
    /// - Parameter path: absolute, without links.
    init(in path: String) throws(CoterieError) {
        let names: [String] = path.pathComponents()
        let top: Int =
            (0...names.count).last { fileStatus("/" + (names[..<$0] + [".git"]).joined(separator: "/")) != nil }
            ?? names.count
        directory = Array(names[..<top])
        try load()
        for name in names[top...] {
            if ignores(name, isDirectory: true) {
                self = try IgnoreRules(startingAt: names)
                return
            }
            self = try entering(name)
        }
    }

    /// Loads only the directory's own rules, given the components of its absolute path.
    init(startingAt names: [String]) throws(CoterieError) {
        directory = names
        try load()
    }

    func entering(_ name: String) throws(CoterieError) -> IgnoreRules {
        var inner: IgnoreRules = self
        inner.directory.append(name)
        try inner.load()
        return inner
    }

    func ignores(_ name: String, isDirectory: Bool) -> Bool {
        let path: [String] = directory + [name]
        let decisive: Rule? = rules.last { rule in
            (isDirectory || !rule.needsDirectory) && rule.pattern.matches(path[(rule.anchor ?? directory.count)...])
        }
        return decisive?.isNegated == false
    }

    private mutating func load() throws(CoterieError) {
        let path: String = directory.map { "/" + $0 }.joined()
        if fileStatus(path + "/.git") != nil {
            // A repository within another has only its own rules.
            rules = []
            try add(path + "/.git/info/exclude")
        }
        try add(path + "/.gitignore")
    }

    private mutating func add(_ file: String) throws(CoterieError) {
        // Like git, do not follow a link.
        guard fileStatus(file)?.kind == S_IFREG else { return }
        let bytes: [UInt8] = try readFile(file, limit: 16 << 20)
        for line in ByteOrderMark.dropped(from: bytes[...]).split(separator: 10) {
            if let rule = rule(line) { rules.append(rule) }
        }
    }

    private func rule(_ line: ArraySlice<UInt8>) -> Rule? {
        var text: ArraySlice<UInt8> = line.dropLast(line.last == 13 ? 1 : 0)
        guard text.first != UInt8(ascii: "#") else { return nil }
        // A backslash protects a trailing space.
        while text.last == 32, text.dropLast().reversed().prefix(while: { $0 == 92 }).count % 2 == 0 {
            text.removeLast()
        }
        let isNegated: Bool = text.first == UInt8(ascii: "!")
        if isNegated { text.removeFirst() }
        let needsDirectory: Bool = text.last == UInt8(ascii: "/")
        if needsDirectory { text.removeLast() }
        let isAnchored: Bool = text.contains(UInt8(ascii: "/"))
        if text.first == UInt8(ascii: "/") { text.removeFirst() }
        guard !text.isEmpty else { return nil }
        return Rule(
            pattern: PathPattern(String(decoding: text, as: UTF8.self).pathComponents(omittingEmpty: false)),
            anchor: isAnchored ? directory.count : nil, isNegated: isNegated, needsDirectory: needsDirectory)
    }
}
