// Reads an archive of `tar` as its bytes come. The archive may be hostile: this reader bounds the memory and checks the
// form, and the caller must validate the entries' paths.

/// Cuts a stream of bytes into the entries of an archive and their content.
public struct TarReader: Sendable {
    public enum Event: Hashable, Sendable {
        case entry(TarEntry)
        /// A piece of the content of the last entry, which is a file.
        case content([UInt8])
    }

    /// The longest path, and the longest list of POSIX's extended fields.
    static let nameBytes = 64 << 10

    private var buffer: [UInt8] = []
    private var start = 0
    /// The number of archive bytes consumed so far. Directly after an `entry` event, this is the offset of that entry's
    /// content.
    public private(set) var position = 0
    /// Content of the current file that is still to come, and the zeros after it.
    private var left: UInt64 = 0
    private var padding = 0
    /// Values for the next entry that a preceding extension header (GNU long name or pax) has supplied.
    private var path: String?
    private var link: String?
    private var size: UInt64?
    private var modified: Int64?
    /// Whether a name of the next entry is not UTF-8.
    private var isMisnamed = false
    /// Whether the mark at the end of the archive has come. Whatever follows it is ignored.
    public private(set) var isComplete = false

    public init() {}

    public mutating func feed(_ bytes: [UInt8]) {
        buffer.removeFirst(start)
        start = 0
        if !isComplete { buffer += bytes }
    }

    /// The next event, or nil if more bytes are needed. After an error, the archive cannot be read further.
    public mutating func next() throws(WireError) -> Event? {
        while !isComplete {
            let present = buffer.count - start
            if left > 0 {
                guard present > 0 else { return nil }
                let count = Int(min(left, UInt64(present)))
                left -= UInt64(count)
                return .content(Array(take(count)))
            }
            if padding > 0 {
                guard present > 0 else { return nil }
                let count = min(padding, present)
                padding -= count
                _ = take(count)
                continue
            }
            guard present >= TarEntry.block else { return nil }
            let header = buffer[start..<start + TarEntry.block]
            if header.allSatisfy({ $0 == 0 }) {
                isComplete = true
                return nil
            }
            let field = Fields(header: header, position: position)
            try field.check()
            if let use = Extension(rawValue: field.kind) {
                let length = try field.size()
                guard length <= UInt64(TarReader.nameBytes) else {
                    throw .tooLong(at: position, length: Int(clamping: length), limit: TarReader.nameBytes)
                }
                let whole = TarEntry.block + Int(length) + TarEntry.padding(after: length)
                guard present >= whole else { return nil }
                let content = take(whole).dropFirst(TarEntry.block).prefix(Int(length))
                try apply(use, content)
            } else {
                return .entry(try entry(field))
            }
        }
        return nil
    }

    private mutating func take(_ count: Int) -> ArraySlice<UInt8> {
        defer {
            start += count
            position += count
        }
        return buffer[start..<start + count]
    }

    // MARK: - Entries

    private mutating func entry(_ field: Fields) throws(WireError) -> TarEntry {
        let path = path ?? text(field.path)
        let link = link ?? text(field.text(157, 100))
        let mode = UInt32(truncatingIfNeeded: try field.number(100, 8)) & 0o7777
        let size = if let size { size } else { try field.size() }
        var kind: TarEntry.Kind
        switch field.kind {
        // Old archives store a directory as a regular file whose name ends with a slash.
        case 0, UInt8(ascii: "0"), UInt8(ascii: "7"): kind = path.hasSuffix("/") ? .directory : .file(bytes: size)
        case UInt8(ascii: "1"): kind = .hardLink(to: link)
        case UInt8(ascii: "2"): kind = .link(to: link)
        case UInt8(ascii: "3"), UInt8(ascii: "4"), UInt8(ascii: "6"): kind = .special
        case UInt8(ascii: "5"): kind = .directory
        case UInt8(ascii: "S"): throw sparse
        default: throw .invalid(at: position + 156, what: "kind of entry")
        }
        if case .file(let bytes) = kind {
            left = bytes
            padding = TarEntry.padding(after: bytes)
            if isMisnamed { (left, padding) = (0, Int(clamping: bytes) + padding) }
        }
        if isMisnamed { kind = .misnamed }
        let modified: Int64? = modified ?? field.modified
        self.path = nil
        self.link = nil
        self.size = nil
        self.modified = nil
        isMisnamed = false
        _ = take(TarEntry.block)
        return TarEntry(path: path, kind: kind, mode: mode, modified: modified)
    }

    /// The error for a sparse entry, whose stored content differs from the file's content.
    private var sparse: WireError { .invalid(at: position, what: "entry (sparse files of tar -S are not supported)") }

    /// Decodes a name. Invalid UTF-8 is replaced and marks the entry as misnamed, so its name serves only for messages.
    private mutating func text(_ bytes: some Collection<UInt8>) -> String {
        if let text = String(validating: bytes, as: UTF8.self) { return text }
        isMisnamed = true
        return String(decoding: bytes, as: UTF8.self)
    }

    // MARK: - Entries about the next entry

    private enum Extension: UInt8 {
        case longPath = 0x4C  // L
        case longLink = 0x4B  // K
        case fields = 0x78  // x
        /// A global pax header. It is ignored, because the tar programs found in containers do not put names in it.
        case globalFields = 0x67  // g
    }

    private mutating func apply(_ use: Extension, _ content: ArraySlice<UInt8>) throws(WireError) {
        switch use {
        case .longPath: path = text(content.prefix { $0 != 0 })
        case .longLink: link = text(content.prefix { $0 != 0 })
        case .globalFields: break
        case .fields:
            // Each pax field is "LENGTH KEY=VALUE\n", and the length counts all of that.
            var rest = content
            while !rest.isEmpty {
                let digits = rest.prefix { $0 != 32 }
                guard let length = Int(String(decoding: digits, as: UTF8.self)), length > digits.count + 1,
                    length <= rest.count
                else { throw .invalid(at: position, what: "extended field") }
                let field = rest.prefix(length - 1).dropFirst(digits.count + 1)
                rest = rest.dropFirst(length)
                let key = field.prefix { $0 != UInt8(ascii: "=") }
                let value = field.dropFirst(key.count + 1)
                switch String(decoding: key, as: UTF8.self) {
                case "path": path = text(value.prefix { $0 != 0 })
                case "linkpath": link = text(value.prefix { $0 != 0 })
                case "size": size = UInt64(String(decoding: value, as: UTF8.self))
                case "mtime": modified = TarReader.time(value)
                case let name where name.hasPrefix("GNU.sparse."): throw sparse
                default: break
                }
            }
        }
    }

    /// Reads seconds with an optional sign and fraction.
    private static func time(_ text: ArraySlice<UInt8>) -> Int64? {
        let whole: ArraySlice<UInt8> = text.prefix { $0 != UInt8(ascii: ".") }
        let fraction: [UInt8] = Array(text.dropFirst(whole.count + 1).prefix(9)) + Array("000000000".utf8)
        guard let seconds = Int64(String(decoding: whole, as: UTF8.self)),
            let nanoseconds = Int64(String(decoding: fraction.prefix(9), as: UTF8.self))
        else { return nil }
        return TarEntry.time(
            seconds: seconds, nanoseconds: text.first == UInt8(ascii: "-") ? -nanoseconds : nanoseconds)
    }
}

/// The fields of one header.
private struct Fields {
    let header: ArraySlice<UInt8>
    let position: Int

    private func bytes(_ place: Int, _ length: Int) -> ArraySlice<UInt8> {
        header[header.startIndex + place..<header.startIndex + place + length]
    }

    var kind: UInt8 { header[header.startIndex + 156] }

    func check() throws(WireError) {
        guard try number(148, 8) == TarEntry.checksum(header) else {
            throw .invalid(at: position, what: "header of an archive")
        }
    }

    /// The size of the content. The header has it in octal digits up to 8 GiB, and in binary beyond that.
    func size() throws(WireError) -> UInt64 {
        let field = bytes(124, 12)
        guard field.first == 0x80 else { return try number(124, 12) }
        guard field.dropFirst().prefix(3).allSatisfy({ $0 == 0 }), field[field.startIndex + 4] < 0x80 else {
            throw .invalid(at: position + 124, what: "size")
        }
        return field.suffix(8).reduce(0) { $0 << 8 | UInt64($1) }
    }

    /// The modification time. The header has whole seconds in octal digits, or in binary with a sign. Archives without
    /// times have 0.
    var modified: Int64? {
        let field = bytes(136, 12)
        let seconds: Int64 =
            field[field.startIndex] >= 0x80
            ? field.suffix(8).reduce(0) { $0 << 8 | Int64($1) } : Int64(clamping: (try? number(136, 12)) ?? 0)
        return seconds == 0 ? nil : TarEntry.time(seconds: seconds)
    }

    func number(_ place: Int, _ length: Int) throws(WireError) -> UInt64 {
        let digits = bytes(place, length).drop { $0 == 32 }.prefix { $0 != 0 && $0 != 32 }
        if digits.isEmpty { return 0 }
        guard let number = UInt64(String(decoding: digits, as: UTF8.self), radix: 8) else {
            throw .invalid(at: position + place, what: "number")
        }
        return number
    }

    func text(_ place: Int, _ length: Int) -> ArraySlice<UInt8> { bytes(place, length).prefix { $0 != 0 } }

    /// The entry's path. A POSIX header has a field for the path's prefix; a GNU header has other fields in that place.
    var path: [UInt8] {
        let name = Array(text(0, 100))
        guard bytes(257, 6).elementsEqual("ustar\0".utf8) else { return name }
        let beginning = text(345, 155)
        return beginning.isEmpty ? name : beginning + [UInt8(ascii: "/")] + name
    }
}
