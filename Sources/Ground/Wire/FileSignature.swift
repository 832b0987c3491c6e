// Recognises compressed data, archives and wide encodings by their first bytes. Each signature includes a byte that text in
// UTF-8 or Latin-1 does not have at that place, so a line such as "BZh91" or "PAR1" matches none.

/// The formats that Coterie can decompress.
public enum Compression: String, Hashable, Sendable, CaseIterable {
    case gzip, zstd, xz, bzip2

    private var signatures: [FileSignature] {
        switch self {
        case .gzip: return [FileSignature([0x1F, 0x8B, 0x08])]
        // pzstd begins with a skippable frame.
        case .zstd: return [FileSignature([0x28, 0xB5, 0x2F, 0xFD]), .range(0x50...0x5F) + .init([0x2A, 0x4D, 0x18])]
        case .xz: return [FileSignature([0xFD]) + .text("7zXZ\0")]
        case .bzip2:
            // A bzip2 header and the magic number of its first block are both printable, so they could be text. The
            // signature therefore also covers the block's 4-byte checksum and the byte after it. That byte begins an
            // offset below 900,000, so it is at most 6 and not printable.
            let header: FileSignature = .text("BZh") + .range(0x31...0x39)
            let block: FileSignature = .text("1AY&SY") + .any(4) + .range(0...6)
            return [header + block, header + FileSignature([0x17, 0x72, 0x45, 0x38, 0x50, 0x90])]
        }
    }

    /// Whether more bytes could still show that data with this beginning is compressed.
    public static func isUndecided(by beginning: some Collection<UInt8>) -> Bool {
        allCases.contains { $0.signatures.contains { $0.mayMatchLater(beginning) } }
    }

    /// The format of data that begins with these bytes, if it is compressed.
    public init?(beginning: some Collection<UInt8>) {
        guard let format = Compression.allCases.first(where: { $0.signatures.contains { $0.matches(beginning) } })
        else { return nil }
        self = format
    }
}

/// The values that each of the first bytes of a format can have.
private struct FileSignature: Sendable {
    private var bytes: [ClosedRange<UInt8>]

    init(_ exact: [UInt8]) { bytes = exact.map { $0...$0 } }
    private init(ranges: [ClosedRange<UInt8>]) { bytes = ranges }

    static func text(_ text: String) -> FileSignature { FileSignature(Array(text.utf8)) }
    static func range(_ range: ClosedRange<UInt8>) -> FileSignature { FileSignature(ranges: [range]) }
    static func any(_ count: Int) -> FileSignature { FileSignature(ranges: Array(repeating: 0...255, count: count)) }
    static func + (a: FileSignature, b: FileSignature) -> FileSignature { FileSignature(ranges: a.bytes + b.bytes) }

    /// Matches `count` Latin-1 characters in an encoding with `width` bytes per character. In each character, the byte
    /// at index `place` holds the code and the other bytes are zero.
    static func wideText(_ count: Int, width: Int, place: Int) -> FileSignature {
        FileSignature(ranges: (0..<count * width).map { $0 % width == place ? 9...255 : 0...0 })
    }

    func matches(_ data: some Collection<UInt8>) -> Bool { data.count >= bytes.count && agrees(with: data) }
    func mayMatchLater(_ data: some Collection<UInt8>) -> Bool { data.count < bytes.count && agrees(with: data) }
    private func agrees(with data: some Collection<UInt8>) -> Bool { zip(bytes, data).allSatisfy { $0.contains($1) } }
}

/// A kind of file that cannot be read as lines of UTF-8 or Latin-1.
public enum ForeignFormat: Hashable, Sendable {
    case compressed(Compression)
    /// An archive or another format that has no lines.
    case binary(String, remedy: String)
    /// Text in an encoding in which a line break has several bytes. The string is the encoding's name for `iconv`.
    case encoding(String)

    /// The format of a file with these first bytes; nil if it may be text.
    /// - Parameter wideCharacters: how many characters it takes to recognise UTF-16 and UTF-32 without a byte order
    ///   mark. With nil they are not recognised.
    public init?(beginning: ArraySlice<UInt8>, wideCharacters: Int? = 2) {
        if let format = Compression(beginning: beginning) {
            self = .compressed(format)
            return
        }
        let known: [(FileSignature, ForeignFormat)] =
            ForeignFormat.binaryFormats + ForeignFormat.byteOrderMarks
            + (wideCharacters.map(ForeignFormat.unmarkedEncodings) ?? [])
        guard let found = known.first(where: { $0.0.matches(beginning) }) else { return nil }
        self = found.1
    }

    /// What the file is, to follow the word "is".
    public var name: String {
        switch self {
        case .compressed(let format): "compressed with \(format.rawValue)"
        case .binary(let name, _), .encoding(let name): name
        }
    }

    /// How the user gets text out of the file.
    public var remedy: String {
        switch self {
        case .compressed(let format): "decompress it with \(format.rawValue) -dc"
        case .binary(_, let remedy): remedy
        case .encoding(let name): "convert it with: iconv -f \(name) -t UTF-8"
        }
    }

    private static let byteOrderMarks: [(FileSignature, ForeignFormat)] = [
        (FileSignature([0xFF, 0xFE, 0, 0]), .encoding("UTF-32")),
        (FileSignature([0, 0, 0xFE, 0xFF]), .encoding("UTF-32")),
        (FileSignature([0xFF, 0xFE]), .encoding("UTF-16")), (FileSignature([0xFE, 0xFF]), .encoding("UTF-16")),
    ]

    private static func unmarkedEncodings(characters: Int) -> [(FileSignature, ForeignFormat)] {
        [
            (.wideText(characters, width: 2, place: 0), .encoding("UTF-16LE")),
            (.wideText(characters, width: 2, place: 1), .encoding("UTF-16BE")),
            (.wideText(characters, width: 4, place: 0), .encoding("UTF-32LE")),
            (.wideText(characters, width: 4, place: 3), .encoding("UTF-32BE")),
        ]
    }

    private static let binaryFormats: [(FileSignature, ForeignFormat)] = {
        var formats: [(FileSignature, ForeignFormat)] = []
        func add(_ name: String, _ remedy: String, _ signatures: FileSignature...) {
            formats += signatures.map { ($0, .binary(name, remedy: remedy)) }
        }
        let export = "export it as CSV"
        add(
            "a zip archive or a workbook", "unpack it with unzip -p, or save a spreadsheet as CSV",
            .text("PK\u{3}\u{4}"),
            .text("PK\u{5}\u{6}"), .text("PK\u{7}\u{8}"))
        add("a tar archive", "unpack it with tar -xOf", .any(257) + .text("ustar\0"), .any(257) + .text("ustar  \0"))
        add("a 7z archive", "unpack it with 7z x -so", FileSignature([0x37, 0x7A, 0xBC, 0xAF, 0x27, 0x1C]))
        add("a RAR archive", "unpack it with unrar p", .text("Rar!\u{1A}\u{7}"))
        add(
            "compressed with lz4", "decompress it with lz4 -dc", FileSignature([0x04, 0x22, 0x4D, 0x18]),
            FileSignature([0x02, 0x21, 0x4C, 0x18]))
        add("compressed with compress", "decompress it with gzip -dc", FileSignature([0x1F, 0x9D]))
        add("compressed with lzip", "decompress it with lzip -dc", .text("LZIP\u{1}"))
        add("compressed with lzma", "decompress it with xz -dc", FileSignature([0x5D, 0, 0]) + .any(9) + .init([0xFF]))
        add("compressed with lzop", "decompress it with lzop -dc", FileSignature([0x89]) + .text("LZO\0"))
        add("compressed with Snappy", "decompress it first", FileSignature([0xFF, 6, 0, 0]) + .text("sNaPpY"))
        add("a Parquet file", export, .text("PAR1\u{15}"))
        add("an Arrow file", export, .text("ARROW1\0\0"))
        add("an Avro file", export, .text("Obj\u{1}"))
        add("an SQLite database", export, .text("SQLite format 3\0"))
        add("an Excel or other Office file", export, FileSignature([0xD0, 0xCF, 0x11, 0xE0, 0xA1, 0xB1]))
        add("an HDF5 file", export, FileSignature([0x89]) + .text("HDF\r\n"))
        add("a NumPy array", export, FileSignature([0x93]) + .text("NUMPY") + .range(1...3))
        add("a BAM or CRAM file", "convert it with samtools view", .text("BAM\u{1}"), .text("CRAM") + .range(1...4))
        add("a BCF file", "convert it with bcftools view", .text("BCF\u{2}"))
        return formats
    }()
}
