// How a result names the host's files that its attempt has used. Most shards of a job use the same programs and libraries,
// so those go into lists that the job stores once, and the result's head has only their digests and a few further files.
import Model
import Wire

public struct HostFileRecord: Hashable, Sendable {
    /// Why an attempt's files are only those that its command, variables and scripts name.
    public enum Unobserved: UInt8, Sendable {
        case traces = 1
        case gainsRights, forbidden

        /// The exit code with which a leaf asks to be started again without an observer.
        public var exitCode: Int32 { 76 + Int32(rawValue) }

        public init?(exitCode: Int32) { self.init(rawValue: UInt8(clamping: exitCode - 76)) }

        /// - Parameter text: ``HostFileRecord/text``.
        public init?(inRecord text: String) { self.init(rawValue: (text.utf8.first ?? 0) &- UInt8(ascii: "0")) }

        public func notice(on node: String) -> String {
            let cause: String =
                switch self {
                case .traces: "it uses a debugger or a sanitizer"
                case .gainsRights: "it uses a program such as sudo"
                case .forbidden: "node \(node) cannot trace it"
                }
            return "the cache cannot see which files the command reads, because \(cause); "
                + "it checks only the programs and files that the command, its variables and its scripts name"
        }
    }

    /// These two limits make the text fit into a head.
    static let listLimit: Int = 40
    static let inlineBytes: Int = 1_000
    static let textBytes: Int = 4_096

    public var lists: [ContentDigest] = []
    /// A list of the other files.
    public var inline: [UInt8] = []
    public var unobserved: Unobserved?

    public init() {}

    /// The form in ``AttemptFacts/hostFiles``.
    public var text: String {
        ["\(unobserved?.rawValue ?? 0)", Base64.encode(inline)].joined(separator: " ")
            + lists.map { " " + $0.digits }.joined()
    }

    public init?(text: String) {
        let words: [Substring] = text.split(separator: " ", omittingEmptySubsequences: false)
        guard words.count >= 2, let inline = Base64.decode(words[1]) else { return nil }
        (unobserved, self.inline) = (Unobserved(inRecord: text), inline)
        lists = words.dropFirst(2).compactMap { ContentDigest(digits: String($0)) }
        guard lists.count == words.count - 2 else { return nil }
    }
}

public struct HostFileList: Sendable {
    public let digest: ContentDigest
    public let bytes: [UInt8]
}

/// Divides the files of one leaf's attempts into lists, so that few lists are new.
public struct HostFilePacker: Sendable {
    private struct Part: Sendable {
        let files: Set<HostFile>
        let lists: [HostFileList]
    }

    private static let rememberedParts: Int = 8

    private let digest: @Sendable ([UInt8]) -> ContentDigest
    /// The files that count for all later attempts. Each part is at least twice as large as the next, so there are few.
    private var lasting: [Part] = []
    private var lastingRest: [HostFile] = []
    /// Parts of earlier attempts, the last used first.
    private var known: [Part] = []

    public init(digest: @escaping @Sendable ([UInt8]) -> ContentDigest) { self.digest = digest }

    public var lastingFiles: [HostFile] { lasting.flatMap(\.files) + lastingRest }

    public mutating func addLasting(_ files: [HostFile]) {
        lastingRest += files
        guard !HostFilePacker.isSmall(lastingRest) else { return }
        var merged: Set<HostFile> = Set(exchange(&lastingRest, with: []))
        while let last = lasting.last, last.files.count < 2 * merged.count {
            merged.formUnion(lasting.removeLast().files)
        }
        lasting.append(part(merged))
    }

    /// The record of an attempt that has used these files and the lasting ones, and the lists that it names.
    public mutating func pack(_ files: Set<HostFile>) -> (record: HostFileRecord, lists: [HostFileList]) {
        var (rest, used, others): (Set<HostFile>, [Part], [Part]) = (files, [], [])
        for part in known {
            guard part.files.isSubset(of: rest) else {
                others.append(part)
                continue
            }
            rest.subtract(part.files)
            used.append(part)
        }
        // What two attempts have in common will probably come again.
        let common: Set<HostFile> = rest.filter { file in others.contains { $0.files.contains(file) } }
        for group in [common, rest.subtracting(common)] where !HostFilePacker.isSmall(rest) && !group.isEmpty {
            used.append(part(group))
            rest.subtract(group)
        }
        known = Array((used + others).prefix(HostFilePacker.rememberedParts))
        var record = HostFileRecord()
        var lists: [HostFileList] = (lasting + used).flatMap(\.lists)
        record.inline = (lastingRest + rest).lists.first ?? []
        if lists.count > HostFileRecord.listLimit { (lists, record.inline) = ([], [HostFile.unknown].lists[0]) }
        record.lists = lists.map(\.digest)
        return (record, lists)
    }

    private func part(_ files: Set<HostFile>) -> Part {
        Part(files: files, lists: Array(files).lists.map { HostFileList(digest: digest($0), bytes: $0) })
    }

    private static func isSmall(_ files: some Collection<HostFile>) -> Bool {
        let limit: Int = HostFileRecord.inlineBytes / 2
        return files.count < limit / 8 && Array(files).lists.joined().count <= limit
    }
}
