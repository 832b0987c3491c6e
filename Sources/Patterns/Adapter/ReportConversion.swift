// `coterie adapter --report --from F --to F`: converts one whole document from a file to a file.
import EventLoop
import Glibc
import Model

struct ReportConversion {
    let from: RecordSource
    let to: RecordForm
    let options: RecordAdapterOptions

    /// The size limit of one JSON object. The object is parsed in memory, with all records that `--records` finds in
    /// it.
    private static let documentLimit: Int = 64 << 20
    private static let listedRejections: Int = 10

    /// One pass over the input.
    private struct Pass {
        var reader: RecordReader
        var writer: RecordWriter
        var out: [UInt8] = []
        var line: Int = 1
        var messages: [String] = []
        var rejections: [String] = []
        var rejected: Int = 0
        /// False if the reader has found neither a record, nor a header, nor an array.
        var hasContent: Bool = false
    }

    /// Converts `source` into `target`; `path` names the input in messages. Returns the warnings, and in `fault` an
    /// error that did not prevent the output from being written. Throws `badInput` if a retry cannot succeed until the
    /// input changes.
    func run(source: Int32, path: String, target: Int32) throws(CoterieError) -> (warnings: [String], fault: String?) {
        var pass: Pass = try convert(source, path: path, target: target, columns: options.shape.fields.map(\.name))
        let mixed: [String: PrometheusText.Role] = pass.writer.mixedFields
        if pass.writer.needsWiderHeader || !mixed.isEmpty {
            // Later records have more fields than the first, or other types, so the output must be written again.
            guard ftruncate(target, 0) == 0, lseek(target, 0, SEEK_SET) == 0 else {
                throw CoterieError(.failed, "cannot write its output: \(errnoText())")
            }
            let columns: [String] = (pass.writer.columns ?? []) + pass.writer.omitted
            pass = try convert(source, path: path, target: target, columns: columns, mixed: mixed)
        }
        guard pass.hasContent || pass.rejected > 0 || options.skipsBadRecords || (from != .csv && from != .json) else {
            throw CoterieError(.badInput, "it is empty, as after a failed export (--skip-bad-records accepts that)")
        }
        if let first = pass.rejections.first, pass.writer.count == 0 { throw CoterieError(.badInput, first) }
        if let missing = pass.writer.missingFields, options.requiresFields { throw CoterieError(.badInput, missing) }
        let fault: String? = pass.writer.missingFields.map { "\(path): \($0) (--require-fields keeps the last output)" }
        return (try warnings(of: pass, path: path) + (fault.map { [$0] } ?? []), fault)
    }

    private func warnings(of pass: Pass, path: String) throws(CoterieError) -> [String] {
        guard let first = pass.rejections.first else { return pass.messages }
        guard options.skipsBadRecords else {
            throw CoterieError(.badInput, "\(first) (--skip-bad-records converts the other records)")
        }
        let unlisted: Int = pass.rejected - pass.rejections.count
        return pass.messages + pass.rejections.map { "\(path): skipped \($0)" }
            + (unlisted > 0 ? ["\(path): skipped \(unlisted) more bad records"] : [])
    }

    private func convert(
        _ source: Int32, path: String, target: Int32, columns: [String], mixed: [String: PrometheusText.Role] = [:]
    ) throws(CoterieError) -> Pass {
        let limit: Int = from == .json ? ReportConversion.documentLimit : options.recordLimit
        var pass = Pass(
            reader: RecordReader(source: from, limit: limit, options: options.reading),
            writer: RecordWriter(
                form: to, options: options.series, mixed: mixed, delimiter: options.outDelimiter,
                wanted: options.wantedFields))
        pass.writer.begin(columns: columns, to: &pass.out)
        var buffer: [UInt8] = []
        var offset: Int = 0
        var isLast: Bool = false
        while !isLast {
            // The reader rescans an incomplete record from its start after each read. Reads grow with the record, to
            // limit that repeated work.
            var chunk = [UInt8](repeating: 0, count: max(65_536, min(buffer.count, 8 << 20)))
            let count: Int = chunk.withUnsafeMutableBytes { pread(source, $0.baseAddress, $0.count, off_t(offset)) }
            if count < 0 && errno == EINTR { continue }
            guard count >= 0 else { throw CoterieError(.failed, "cannot read it: \(errnoText())") }
            offset += count
            isLast = count == 0
            buffer += chunk[..<count]
            buffer.removeFirst(take(buffer, isLast: isLast, path: path, &pass))
            if isLast { end(path: path, &pass) }
            if let code = writeAll(target, pass.out) {
                throw CoterieError(.failed, "cannot write its output: \(errnoText(code))")
            }
            pass.out = []
        }
        return pass
    }

    /// Converts the whole records in the buffer, and returns their length.
    private func take(_ buffer: [UInt8], isLast: Bool, path: String, _ pass: inout Pass) -> Int {
        var at: Int = 0
        while true {
            let step: RecordStep = pass.reader.next(buffer, from: at, isLast: isLast)
            for note in pass.reader.notes.take() { pass.messages.append("\(path):\(pass.line): \(note)") }
            let start: Int = at
            var reasons: [String] = []
            switch step {
            case .more: return at
            case .skip(let end):
                if from == .json && buffer[at..<end].contains(UInt8(ascii: "[")) { pass.hasContent = true }
                at = end
            case .bad(let error, let end): (reasons, at) = ([error.message], end)
            case .record(let record, let end):
                pass.hasContent = true
                options.shape.apply(to: record, writer: &pass.writer, out: &pass.out) { reasons.append($0) }
                at = end
            }
            for reason in reasons { reject(reason, &pass) }
            pass.line += Lines.count(buffer, in: start..<at)
        }
    }

    private func end(path: String, _ pass: inout Pass) {
        if pass.reader.openArrays > 0 { reject("a JSON array without its end", &pass) }
        if pass.reader.openArrays < 0 { reject("a ] without its [", &pass) }
        if let header = pass.reader.header {
            pass.hasContent = true
            pass.writer.begin(columns: header.columns, to: &pass.out)
        }
        pass.writer.end(to: &pass.out)
        pass.messages += pass.writer.notes.take().map { "\(path): \($0)" }
    }

    private func reject(_ reason: String, _ pass: inout Pass) {
        pass.rejected += 1
        if pass.rejected <= ReportConversion.listedRejections { pass.rejections.append("line \(pass.line): \(reason)") }
    }
}
