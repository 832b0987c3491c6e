// What the queues remember about attempts at jobs: the last failure of each existing job, and the outcome of each
// deleted job whose producer asked for it. Both kinds of note are replicated. When they take too much memory, the
// oldest notes are dropped.
import Model
import Wire

protocol JobNote: Sendable {
    /// The size of the note's texts and data, in bytes.
    var bytes: Int { get }
    func encode(into writer: inout ByteWriter)
    init(decoding reader: inout ByteReader) throws(WireError)
}

/// Why an attempt at a job failed.
public struct JobFailure: JobNote, Hashable {
    /// The exit code as a shell reports it; nil if no process ended.
    public let exitCode: UInt8?
    public let reason: String
    /// The end of the command's standard error.
    public let standardError: String
    /// The machine-readable cause, as it was recorded. Nil if the worker gave none, and always nil in the replicated
    /// state below feature level 4. To make decisions, use ``cause``, which derives a missing cause from `reason`.
    public var recordedCause: Cause?

    /// Flags in the first encoded byte, which say which optional fields follow.
    private static let exitCodeBit: UInt8 = 1
    private static let causeBit: UInt8 = 2

    /// If a text exceeds its limit in ``QueueLimits``, only its last part is kept.
    public init(exitCode: UInt8?, reason: String, standardError: [UInt8] = []) {
        self.exitCode = exitCode
        self.reason = reason.ending(bytes: QueueLimits.reasonBytes)
        self.standardError = String(ending: standardError, limit: QueueLimits.standardErrorBytes)
    }

    public var cause: Cause { recordedCause ?? LegacyWording.cause(ofQueueFailure: reason) }

    var bytes: Int { reason.utf8.count + standardError.utf8.count }

    func encode(into writer: inout ByteWriter) {
        writer.u8((exitCode == nil ? 0 : JobFailure.exitCodeBit) | (recordedCause == nil ? 0 : JobFailure.causeBit))
        if let exitCode { writer.u8(exitCode) }
        if let recordedCause { writer.cause(recordedCause) }
        writer.string(reason)
        writer.string(standardError)
    }

    init(decoding reader: inout ByteReader) throws(WireError) {
        let at: Int = reader.position
        let parts: UInt8 = try reader.u8()
        guard parts <= JobFailure.exitCodeBit | JobFailure.causeBit else { throw .invalid(at: at, what: "failure") }
        exitCode = parts & JobFailure.exitCodeBit == 0 ? nil : try reader.u8()
        recordedCause = parts & JobFailure.causeBit == 0 ? nil : try reader.cause()
        reason = try reader.string(max: QueueLimits.reasonBytes)
        standardError = try reader.string(max: QueueLimits.standardErrorBytes)
    }
}

/// The outcome of an awaited job, which is a job whose producer asked the queue to keep the outcome.
struct JobOutcome: JobNote, Hashable {
    static let keptMilliseconds: UInt64 = 3_600_000

    /// The job's tube, kept because permissions are granted by tube.
    var tube: String
    /// True if the job's worker deleted it; false if it was cancelled, purged, or deleted by another client.
    var isDone: Bool
    var result: [UInt8]

    var bytes: Int { tube.utf8.count + result.count }

    func encode(into writer: inout ByteWriter) {
        writer.string(tube)
        writer.bool(isDone)
        writer.slice(result)
    }
}

extension JobOutcome {
    init(decoding reader: inout ByteReader) throws(WireError) {
        tube = try reader.string(max: Limits.nameBytes)
        isDone = try reader.bool()
        result = try reader.array(max: QueueLimits.resultBytes)
    }
}

/// The notes of one kind, at most one for each job.
struct NoteTable<Note: JobNote>: Sendable {
    static var limit: Int { 32 << 20 }
    /// The memory that a note takes in addition to its `bytes`.
    private static var overhead: Int { 256 }

    private struct Stamp: Sendable, Comparable {
        var time: UInt64
        var id: UInt64
        static func < (a: Self, b: Self) -> Bool { (a.time, a.id) < (b.time, b.id) }
    }

    private var notes: [UInt64: (time: UInt64, note: Note)] = [:]
    /// The times and job ids of the notes, oldest first. A stamp is stale if its note was replaced or removed.
    private var stamps = MinimumHeap<Stamp>()
    private(set) var bytes = 0

    init() {}

    var ids: some Sequence<UInt64> { notes.keys }

    subscript(id: UInt64) -> Note? { notes[id]?.note }

    func time(of id: UInt64) -> UInt64? { notes[id]?.time }

    mutating func set(_ note: Note, for id: UInt64, at time: UInt64) {
        remove(id)
        notes[id] = (time, note)
        bytes += note.bytes + NoteTable.overhead
        stamps.insert(Stamp(time: time, id: id))
        while bytes > NoteTable.limit { removeOldest() }
        if stamps.count > 2 * notes.count + 64 {
            stamps = MinimumHeap()
            for (id, entry) in notes { stamps.insert(Stamp(time: entry.time, id: id)) }
        }
    }

    mutating func remove(_ id: UInt64) {
        guard !notes.isEmpty, let gone = notes.removeValue(forKey: id) else { return }
        bytes -= gone.note.bytes + NoteTable.overhead
        if notes.isEmpty { self = NoteTable() }
    }

    mutating func removeAll(before time: UInt64) {
        while let stamp = stamps.first, stamp.time < time { removeOldest() }
    }

    private mutating func removeOldest() {
        guard let stamp = stamps.removeFirst() else { preconditionFailure("every note has a stamp") }
        if notes[stamp.id]?.time == stamp.time { remove(stamp.id) }
    }

    func encode(into writer: inout ByteWriter) {
        writer.count(notes.count)
        for (id, entry) in notes.sorted(by: { $0.key < $1.key }) {
            writer.varint(id)
            writer.varint(entry.time)
            entry.note.encode(into: &writer)
        }
    }

    init(decoding reader: inout ByteReader) throws(WireError) {
        for _ in 0..<(try reader.count(max: NoteTable.limit / NoteTable.overhead, itemBytes: 5)) {
            let id = try reader.varint()
            let time = try reader.counter()
            set(try Note(decoding: &reader), for: id, at: time)
        }
    }
}
