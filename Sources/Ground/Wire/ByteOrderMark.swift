/// U+FEFF in UTF-8, with which spreadsheets and Windows programs begin their files.
public enum ByteOrderMark {
    public static let bytes: [UInt8] = [0xEF, 0xBB, 0xBF]

    /// The text without a mark at its beginning.
    public static func dropped(from text: ArraySlice<UInt8>) -> ArraySlice<UInt8> {
        text.starts(with: bytes) ? text.dropFirst(bytes.count) : text
    }
}
