/// The value of a container's `image:`. Names have the same defaults as in Docker: `nginx` is
/// `docker.io/library/nginx:latest`.
public struct ImageReference: Hashable, Sendable, CustomStringConvertible {
    /// The name that stands for the host's own file system, mounted read-only.
    public static let host = "localhost/host"
    static let longest = 512
    private static let usualPlace = "docker.io"
    private static let usualFolder = "library/"

    /// The registry's host and the image's path in it, such as `docker.io/library/nginx`.
    public let repository: String
    /// The image's tag; nil if only a digest was given.
    public let tag: String?
    /// The hash of the image's manifest.
    public let digest: ContentDigest?

    public static func isHost(_ name: String) -> Bool { name == host || name == host + ":latest" }

    public init?(_ text: String) {
        guard text.utf8.count <= ImageReference.longest else { return nil }
        let parts = text.split(separator: "@", omittingEmptySubsequences: false).map(String.init)
        guard parts.count <= 2, var name = parts.first, !name.isEmpty else { return nil }
        digest = parts.count == 2 ? ContentDigest(parts[1]) : nil
        if parts.count == 2, digest == nil { return nil }

        let slash = name.lastIndex(of: "/") ?? name.startIndex
        if let colon = name[slash...].lastIndex(of: ":") {
            let text = String(name[name.index(after: colon)...])
            guard ImageReference.isTag(text) else { return nil }
            tag = text
            name = String(name[..<colon])
        } else {
            tag = digest == nil ? "latest" : nil
        }

        var path = name.split(separator: "/", omittingEmptySubsequences: false).map(String.init)
        var place = ImageReference.usualPlace
        if path.count > 1, path[0] == "localhost" || path[0].contains(where: { $0 == "." || $0 == ":" }) {
            place = path.removeFirst()
            guard ImageReference.isPlace(place) else { return nil }
            if place == "index.docker.io" { place = ImageReference.usualPlace }
        }
        guard path.allSatisfy(ImageReference.isPathPart) else { return nil }
        let folder = place == ImageReference.usualPlace && path.count == 1 ? ImageReference.usualFolder : ""
        repository = "\(place)/\(folder)\(path.joined(separator: "/"))"
    }

    private static func isTag(_ text: String) -> Bool {
        (1...128).contains(text.utf8.count) && text.first != "." && text.first != "-"
            && text.utf8.allSatisfy(isPlainNameByte)
    }

    /// Whether the text is a registry's address: HOST or HOST:PORT.
    private static func isPlace(_ text: String) -> Bool {
        let parts = text.split(separator: ":", omittingEmptySubsequences: false)
        guard parts.count <= 2, let host = parts.first, !hasMarkAtEdge(of: host), host.utf8.allSatisfy(isPlainNameByte)
        else { return false }
        return parts.count == 1 || UInt16(parts[1]).map { $0 > 0 } ?? false
    }

    /// Whether the text is empty, or begins or ends with a dot, hyphen or underscore.
    private static func hasMarkAtEdge(of text: some StringProtocol) -> Bool {
        guard let first = text.first, let last = text.last else { return true }
        return "._-".contains(first) || "._-".contains(last)
    }

    private static func isPathPart(_ text: String) -> Bool {
        !hasMarkAtEdge(of: text)
            && text.utf8.allSatisfy { isPlainNameByte($0) && !(UInt8(ascii: "A")...UInt8(ascii: "Z")).contains($0) }
    }

    /// The whole name without the digest.
    public var name: String { repository + (tag.map { ":" + $0 } ?? "") }
    public var description: String { name + (digest.map { "@\($0)" } ?? "") }

    /// The name without the default prefixes `docker.io/` and `library/`.
    public var shortName: String {
        let usual = ImageReference.usualPlace + "/"
        var text = name
        if text.hasPrefix(usual) { text.removeFirst(usual.count) }
        if text.hasPrefix(ImageReference.usualFolder) { text.removeFirst(ImageReference.usualFolder.count) }
        return text
    }

    /// The same reference with a digest, so that it names the same image even if the tag moves.
    public func pinned(to digest: ContentDigest) -> ImageReference { ImageReference(repository, tag, digest) }

    private init(_ repository: String, _ tag: String?, _ digest: ContentDigest) {
        self.repository = repository
        self.tag = tag
        self.digest = digest
    }
}

/// True for a letter, digit, dot, underscore or hyphen.
public func isPlainNameByte(_ byte: UInt8) -> Bool {
    switch byte {
    case UInt8(ascii: "a")...UInt8(ascii: "z"), UInt8(ascii: "A")...UInt8(ascii: "Z"),
        UInt8(ascii: "0")...UInt8(ascii: "9"),
        UInt8(ascii: "."), UInt8(ascii: "_"), UInt8(ascii: "-"):
        true
    default: false
    }
}
