// One open input file of the record adapter, and how far it has been processed.
import PatternKit
import Glibc
import Model
import Wire

/// A place between two records of an input.
struct InputPosition {
    var offset: UInt64
    /// The number of lines before `offset`, and the CRC32C of all bytes before it.
    var line: UInt64
    var checksum: UInt32
}

final class AdapterInput {
    /// Whether more bytes may follow those in the buffer, which decides how an unterminated last record is treated.
    enum Ending {
        case open
        /// The writer seems to be done. The last record is accepted if it is valid; otherwise it waits for more bytes.
        case settled
        /// The file was rotated or removed, so nothing more will follow.
        case final
    }

    let file: TailedFile
    private let source: RecordSource
    private let options: RecordAdapterOptions
    var reader: RecordReader
    /// The position up to which the input's records have been written to the output.
    var acknowledged: InputPosition
    /// The CRC32C of the bytes before the buffer, as they were read.
    private var checksum: UInt32
    /// The file's size and times when its content was last confirmed to match the bytes that were read.
    private(set) var verified: FileStamp?
    private var nextVerification: MonotonicTime = .zero
    /// True if the bytes that were read are not the file's content any more. The next scan opens it again.
    private(set) var isStale: Bool = false
    /// True if the file replaced an earlier one without a rotation. Cleared once its first records are in the output.
    var isReplacement: Bool = false
    /// The number of records that were sent to the `--filter` command and are not answered yet.
    var unanswered = 0
    /// The number of invalid records since `acknowledged`.
    var skipped: Int = 0
    var failed: FailedRecords = FailedRecords()
    /// The end of the last record that was converted since `acknowledged`, and the value of `skipped` there.
    var converted: (end: InputPosition, skipped: Int)?
    /// The file's size and times when its end was last reached; nil while there is more to read.
    var readStamp: FileStamp?
    /// True if the writer seems to be done but the buffer holds no valid record. Parsing waits until the file changes.
    var isHeld = false
    var saidWaiting = false
    /// True if the buffer may begin in the middle of a line. That happens when a last line without a line ending was
    /// accepted as a record, and the writer then continues that line.
    var mayContinueLine = true

    /// Files up to this size are checked for a rewrite, by checksum, after every change.
    private static let smallBytes: UInt64 = 256 << 10
    /// A larger file is checked less often, so that the checksums read at most this many bytes a second on average.
    private static let verifiedBytesPerSecond: UInt64 = 4 << 20
    /// When the adapter stops, files up to this size get a final check at once. Checking larger ones would delay the
    /// stop too much.
    private static let finalBytes: UInt64 = 256 << 20

    /// `checkpoint` is the saved position at which `file` was opened. If its checksum does not match the file's
    /// content, reading starts at the beginning instead.
    init(file: TailedFile, checkpoint: Checkpoint?, source: RecordSource, options: RecordAdapterOptions) {
        let stamp: FileStamp = file.stamp
        if let found = file.checksum(ofFirst: file.bufferOffset), checkpoint?.fits(contentChecksum: found) != false {
            checksum = found
        } else {
            file.restart()
            checksum = 0
        }
        verified = AdapterInput.isReliable(stamp) ? stamp : nil
        self.file = file
        self.source = source
        self.options = options
        acknowledged = InputPosition(offset: file.bufferOffset, line: file.line, checksum: checksum)
        reader = AdapterInput.reader(for: file, source, options)
    }

    /// The beginning of the buffer.
    var position: InputPosition { InputPosition(offset: file.bufferOffset, line: file.line, checksum: checksum) }

    func checkpoint(at position: InputPosition) -> Checkpoint {
        var checkpoint: Checkpoint = file.checkpoint(offset: position.offset, line: position.line)
        checkpoint.setContentChecksum(position.checksum)
        return checkpoint
    }

    /// Drops the buffer up to a position in it.
    func consume(to position: InputPosition) {
        file.consume(Int(position.offset - file.bufferOffset), lines: Int(position.line - file.line))
        checksum = position.checksum
    }

    private func consumeByte(lines: Int) {
        checksum = CRC32C.checksum(file.buffer.prefix(1), continuing: checksum)
        file.consume(1, lines: lines)
    }

    /// False if the file changed very recently. File times have the resolution of a clock tick, so another write within
    /// the same tick would leave the stamp unchanged.
    private static func isReliable(_ stamp: FileStamp) -> Bool {
        var now = timespec()
        clock_gettime(CLOCK_REALTIME, &now)
        return abs(now.tv_sec * 1_000_000_000 + now.tv_nsec - Int(clamping: stamp.changed)) > 20_000_000
    }

    /// Sets ``isStale`` if the file was rewritten. Comparing its first and last bytes detects most rewrites at once.
    /// Any other rewrite is only detected by the checksum of all bytes that were read.
    func verify(now: MonotonicTime, isFinishing: Bool) {
        let stamp: FileStamp = file.stamp
        guard !isStale, stamp != verified else { return }
        isStale = !file.isUnchanged
        let length: UInt64 = file.readOffset
        let isCheap: Bool = length <= (isFinishing ? AdapterInput.finalBytes : AdapterInput.smallBytes)
        guard !isStale, isCheap || now >= nextVerification else { return }
        let isReliable: Bool = AdapterInput.isReliable(stamp)
        isStale = file.checksum(ofFirst: length) != CRC32C.checksum(file.buffer, continuing: checksum)
        verified = isReliable && !isStale ? stamp : nil
        nextVerification = now + .milliseconds(1) * Int(length / (AdapterInput.verifiedBytesPerSecond / 1_000))
    }

    /// A reader for the file's present position.
    private static func reader(for file: TailedFile, _ source: RecordSource, _ options: RecordAdapterOptions)
        -> RecordReader
    {
        func reader(headBytes: Int) -> RecordReader {
            let head = file.bytes(at: 0, length: min(Int(clamping: file.bufferOffset), headBytes))
            return RecordReader(source: source, limit: options.recordLimit, options: options.reading, head: head)
        }
        return reader(headBytes: source == .csv ? 2 * options.recordLimit + 1 : 4)
    }

    /// Reads again from the last acknowledged offset.
    func rewind() {
        file.rewind(to: acknowledged.offset, line: acknowledged.line)
        checksum = acknowledged.checksum
        unanswered = 0
        skipped = 0
        failed.pieces = []
        converted = nil
        moved()
    }

    private func moved() {
        reader = AdapterInput.reader(for: file, source, options)
        readStamp = nil
        isHeld = false
        mayContinueLine = true
    }

    /// Handles bytes that arrive after a final line was accepted without its line ending. If the new bytes are that
    /// ending, they are dropped. If they continue the line, rewinds to read the whole line again and returns true.
    func rejoinLine() -> Bool {
        guard mayContinueLine, !reader.isSkipping, let next = file.buffer.first else { return false }
        mayContinueLine = false
        let offset = file.bufferOffset
        guard source != .json, offset > 0, let last = file.bytes(at: offset - 1, length: 1).first, last != 10 else {
            return false
        }
        if last == 13 {
            if next == 10 { consumeByte(lines: 0) }
        } else if Lines.isEnding(next) {
            consumeByte(lines: 1)
            mayContinueLine = true
            return rejoinLine()
        } else {
            let length = min(Int(clamping: offset), options.recordLimit)
            let begun = file.bytes(at: offset - UInt64(length), length: length).reversed().prefix {
                !Lines.isEnding($0)
            }
            file.rewind(to: offset - UInt64(begun.count), line: file.line)
            checksum = file.checksum(ofFirst: file.bufferOffset) ?? 0
            failed.writtenUpTo = min(failed.writtenUpTo, file.bufferOffset)
            moved()
            mayContinueLine = false
            return true
        }
        return false
    }
}
