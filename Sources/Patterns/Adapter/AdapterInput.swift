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
    /// What may follow the bytes in the buffer.
    enum Ending {
        case open
        /// The writer seems to be done: the last record counts if it is valid, and waits otherwise.
        case settled
        /// The file was rotated or removed.
        case final
    }

    let file: TailedFile
    private let source: RecordSource
    private let options: RecordAdapterOptions
    var reader: RecordReader
    /// How far the input is in the output.
    var acknowledged: InputPosition
    /// The CRC32C of the bytes before the buffer, as they were read.
    private var checksum: UInt32
    /// The file as it was when its content was last found to be what was read.
    private(set) var verified: FileStamp?
    private var nextVerification: MonotonicTime = .zero
    /// True if the bytes that were read are not the file's content any more. The next scan opens it again.
    private(set) var isStale: Bool = false
    /// True if the file takes the place of an earlier one that was not rotated, until its beginning is in the output.
    var isReplacement: Bool = false
    /// Records that a filter has got and not answered.
    var unanswered = 0
    /// The file as it was when its end was last reached; nil while there is more to read.
    var readStamp: FileStamp?
    /// True if the buffer has settled and is not a record, so that only a change of the file can help.
    var isHeld = false
    var saidWaiting = false
    /// True if the buffer may begin in the middle of a line whose beginning was taken for a whole record.
    var mayContinueLine = true

    /// Files up to this size are verified after every change.
    private static let smallBytes: UInt64 = 256 << 10
    /// A larger file that keeps growing is verified at this average rate.
    private static let verifiedBytesPerSecond: UInt64 = 4 << 20
    /// The largest file whose verification may delay the stop.
    private static let finalBytes: UInt64 = 256 << 20

    /// Starts at the beginning if `checkpoint`, with which the file was opened, is that of other content.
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

    /// Drops the buffer up to a position in it.
    func consume(to position: InputPosition) {
        file.consume(Int(position.offset - file.bufferOffset), lines: Int(position.line - file.line))
        checksum = position.checksum
    }

    private func consumeByte(lines: Int) {
        checksum = CRC32C.checksum(file.buffer.prefix(1), continuing: checksum)
        file.consume(1, lines: lines)
    }

    /// File times have the resolution of a clock tick, so a second write may not change a stamp that is very new.
    private static func isReliable(_ stamp: FileStamp) -> Bool {
        var now = timespec()
        clock_gettime(CLOCK_REALTIME, &now)
        return abs(now.tv_sec * 1_000_000_000 + now.tv_nsec - Int(clamping: stamp.changed)) > 20_000_000
    }

    /// Sets ``isStale`` if the file was rewritten. Its first and last bytes show most rewrites at once; the others need
    /// the checksum of all that was read.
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
        moved()
    }

    private func moved() {
        reader = AdapterInput.reader(for: file, source, options)
        readStamp = nil
        isHeld = false
        mayContinueLine = true
    }

    /// Deals with the bytes after a last line that was taken without its ending. If they are that ending, they are
    /// dropped. If the line goes on, it is read again as a whole, and the result is true.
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
            moved()
            mayContinueLine = false
            return true
        }
        return false
    }
}
