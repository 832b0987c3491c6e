// Which paths of a host count for the cache, and which ones a text names.

public struct HostPaths: Sendable {
    public static let temporaryFolders: [String] = ["/tmp", "/var/tmp"]
    /// What belongs to the kernel, and the system's caches, accounts, network, locales and certificates. They change
    /// without a bearing on results, and a sandbox replaces or hides some of them.
    private static let system: [String] = [
        "/proc", "/sys", "/dev", "/run", "/var/run", "/var/lock", "/var/cache", "/var/lib/sss",
        "/etc/ld.so.cache", "/etc/mtab", "/etc/machine-id", "/etc/coterie",
        "/etc/passwd", "/etc/group", "/etc/shadow", "/etc/gshadow", "/etc/nsswitch.conf",
        "/etc/hostname", "/etc/hosts", "/etc/host.conf", "/etc/resolv.conf", "/etc/gai.conf",
        "/etc/localtime", "/etc/timezone", "/etc/locale.alias", "/etc/ssl", "/etc/pki", "/etc/ca-certificates",
        "/usr/lib/locale", "/usr/share/locale", "/usr/share/locale-langpack", "/usr/share/i18n", "/usr/share/zoneinfo",
        "/usr/lib/ssl", "/usr/share/ca-certificates", "/usr/local/share/ca-certificates", "/usr/share/pki",
        "/var/lib/ca-certificates",
    ]
    private static let ignoredFolders: Set<ArraySlice<UInt8>> = Set(
        [".cache", "__pycache__", "gconv"].map { Array($0.utf8)[...] })
    /// How the names of the C library's files begin.
    private static let library: [String] = [
        "libc.so.", "libm.so.", "libmvec.so.", "libpthread.so.", "libdl.so.", "librt.so.", "libutil.so.",
        "libresolv.so.",
        "libnss_", "ld-linux",
    ]
    private static let slash: UInt8 = UInt8(ascii: "/")

    private let ignored: [[UInt8]]
    private let temporary: [[UInt8]] = HostPaths.temporaryFolders.map { Array($0.utf8) }
    private let sharesTemporary: Bool

    /// - Parameters:
    ///   - scratch: the leaf's own folders, and those that its commands use for temporary files and caches.
    ///   - sharesTemporary: whether the ``temporaryFolders`` are the host's, and not the leaf's own.
    public init(scratch: [String], sharesTemporary: Bool) {
        self.sharesTemporary = sharesTemporary
        ignored = (HostPaths.system + scratch).map { HostPaths.tidied(Array($0.utf8)) }
            .filter { [temporary] in $0.count > 1 && !temporary.contains($0) }
    }

    /// The path without empty names and `.`. It keeps `..`, whose meaning depends on symbolic links.
    public static func tidied(_ path: [UInt8]) -> [UInt8] {
        [slash] + path.split(separator: slash).filter { $0 != [UInt8(ascii: ".")] }.joined(separator: [slash])
    }

    /// - Parameter path: a ``tidied(_:)`` one. The root does not count, because a sandbox has its own.
    public func counts(_ path: [UInt8]) -> Bool { mayCount(path) && !HostPaths.isWithin(path, temporary) }

    /// Whether the path is in one of the host's temporary folders. People keep programs and data there too, so a file that
    /// is read counts. Lists and absent names do not, because those change all the time.
    public func countsAsFile(_ path: [UInt8]) -> Bool {
        sharesTemporary && HostPaths.isWithin(path, temporary) && mayCount(path)
    }

    private func mayCount(_ path: [UInt8]) -> Bool {
        let names: [ArraySlice<UInt8>] = path.split(separator: HostPaths.slash)
        guard let last = names.last, !names.contains(where: HostPaths.ignoredFolders.contains) else { return false }
        return !HostPaths.library.contains { last.starts(with: $0.utf8) } && !HostPaths.isWithin(path, ignored)
    }

    private static func isWithin(_ path: [UInt8], _ folders: [[UInt8]]) -> Bool {
        folders.contains { path.starts(with: $0) && (path.count == $0.count || path[$0.count] == slash) }
    }

    // MARK: - Python

    public static func isPythonSource(_ path: [UInt8]) -> Bool { path.suffix(3).elementsEqual(".py".utf8) }

    /// Whether a package manager installs into this folder, and Python would list it only to find modules.
    public static func holdsPackages(_ path: [UInt8]) -> Bool {
        let name: String = String(decoding: path.split(separator: slash).last ?? [], as: UTF8.self)
        return ["site-packages", "dist-packages", "lib-dynload", "bin", "sbin"].contains(name)
            || name.hasPrefix("python3")
    }

    /// The first name after each `import` and `from`, and after the commas of an `import`. Prose adds a few needless ones.
    public static func importedModules(in text: [UInt8]) -> Set<String> {
        func isOfName(_ byte: UInt8) -> Bool {
            (97...122).contains(byte | 32) || (48...57).contains(byte) || byte == 95
        }
        var modules: Set<String> = []
        for keyword in ["import ", "from ", "-m "].map({ Array($0.utf8) }) {
            var from: Int = 0
            while let start = text.withUnsafeBytes({ $0.find(keyword[0], from: from) }) {
                from = start + 1
                guard start == 0 || !isOfName(text[start - 1]), text[start...].starts(with: keyword) else { continue }
                from = start + keyword.count
                let list: ArraySlice<UInt8> = text[from...].prefix { isOfName($0) || " ,.".utf8.contains($0) }
                for item in list.split(separator: UInt8(ascii: ",")).prefix(keyword[0] == UInt8(ascii: "i") ? .max : 1)
                {
                    let name: ArraySlice<UInt8> = item.drop { $0 == 32 }.prefix(while: isOfName)
                    if (1...100).contains(name.count) { modules.insert(String(decoding: name, as: UTF8.self)) }
                }
            }
        }
        return modules
    }

    /// The entries of a folder that can change what these imports find.
    public static func entries(_ names: [String], providing modules: [String]) -> [String] {
        let wanted: Set<Substring> = Set((modules + ["sitecustomize", "usercustomize"]).map { $0[...] })
        return names.filter {
            $0.hasSuffix(".pth") || wanted.contains($0.prefix { $0 != "." }) && !$0.hasSuffix("-info")
        }
    }

    // MARK: - Commands that are not observed

    /// The words of a text that may be absolute paths or the names of programs.
    /// - Parameter variables: those whose value is a path are expanded, and so is `~/`.
    public static func words(in text: String, variables: [String: String]) -> Set<String> {
        var words: Set<String> = []
        let plain: String = text.filter { !"\"'{}".contains($0) }
        for word in plain.split(whereSeparator: { $0.isWhitespace || "=:,;|&<>()`!".contains($0) })
        where word.count < 1_024 {
            let head: Substring = word.prefix { $0 != "/" }
            let value: String? =
                head == "~" ? variables["HOME"] : head.hasPrefix("$") ? variables[String(head.dropFirst())] : nil
            words.insert((value ?? String(head)) + word.dropFirst(head.count))
        }
        return words.filter { ($0.hasPrefix("/") || !$0.contains("/")) && !$0.utf8.contains(0) }
    }
}
