// One open input file of the record adapter, and how far it has been processed.
import PatternKit
import Model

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
    /// Number of lines before `file.acknowledged`.
    var acknowledgedLine: UInt64
    /// Records that a filter has got and not answered.
    var unanswered = 0
    /// The file as it was when its end was last reached; nil while there is more to read.
    var readStamp: FileStamp?
    /// True if the buffer has settled and is not a record, so that only a change of the file can help.
    var isHeld = false
    var saidWaiting = false
    /// True if the buffer may begin in the middle of a line whose beginning was taken for a whole record.
    var mayContinueLine = true

    init(file: TailedFile, source: RecordSource, options: RecordAdapterOptions) {
        self.file = file
        self.source = source
        self.options = options
        acknowledgedLine = file.line
        reader = AdapterInput.reader(for: file, source, options)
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
        file.rewind(to: file.acknowledged, line: acknowledgedLine)
        unanswered = 0
        moved()
    }

    /// Reads the file from its start, because its content was replaced.
    func restart() {
        file.restart()
        acknowledgedLine = 0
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
            if next == 10 { file.consume(1, lines: 0) }
        } else if Lines.isEnding(next) {
            file.consume(1, lines: 1)
            mayContinueLine = true
            return rejoinLine()
        } else {
            let length = min(Int(clamping: offset), options.recordLimit)
            let begun = file.bytes(at: offset - UInt64(length), length: length).reversed().prefix {
                !Lines.isEnding($0)
            }
            file.rewind(to: offset - UInt64(begun.count), line: file.line)
            moved()
            mayContinueLine = false
            return true
        }
        return false
    }
}
