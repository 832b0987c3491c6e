// The audit log of a node: who changed what through this node, or tried to, as lines of JSON in `audit.log` of the data
// directory.
//
// A flood of requests must neither fill the disk nor hide other entries. So a repeated event (an `AuditFact`) is
// written once, and its repetitions are counted and written as one line after a minute. Each client may log only a
// limited number of distinct events a minute, and the file is rotated when it is full.
import EventLoop
import Glibc
import Model
import NodeCore
import NodeFiles
import Wire

/// Decides which audit lines to write. Does no I/O and reads no clock.
struct AuditLines {
    static let interval = TimeSpan.seconds(60)
    /// The most distinct events that are written for one client in an interval. Further events are only counted.
    static let clientLimit = 64
    static let operatorLimit = 1_024
    static let clients = 1_024

    private struct Entry: Hashable {
        var fact: AuditFact
        var from: String
    }

    /// How often each fact was repeated after its line was written.
    private var repeats: [Entry: Int] = [:]
    private var facts: [Authority: Int] = [:]
    /// The number of events that were not written, by client. The number of tracked clients is limited too; the key nil
    /// stands for all untracked clients.
    private var unwritten: [Authority?: Int] = [:]
    private var intervalEnd = MonotonicTime.zero

    /// Returns the line for an event, or nil if the event is only counted. The closure `time` is called only if there
    /// is a line.
    mutating func note(_ fact: AuditFact, from: String, time: () -> String) -> JSONValue? {
        let entry = Entry(fact: fact, from: from)
        if let count = repeats[entry] {
            repeats[entry] = count + 1
            return nil
        }
        guard let count = facts[fact.who] ?? (facts.count < AuditLines.clients ? 0 : nil) else {
            unwritten[nil, default: 0] += 1
            return nil
        }
        guard count < (fact.who == .operator ? AuditLines.operatorLimit : AuditLines.clientLimit) else {
            unwritten[fact.who, default: 0] += 1
            return nil
        }
        facts[fact.who] = count + 1
        repeats[entry] = 0
        return AuditLines.line(entry, time: time(), repeated: 0)
    }

    /// If the interval is over, starts the next one and returns the lines that report repeated and unwritten facts.
    mutating func endInterval(now: MonotonicTime, time: () -> String) -> [JSONValue] {
        guard now >= intervalEnd else { return [] }
        return end(now: now, time: time)
    }

    /// Starts a new interval, and returns the lines that report the repeated and unwritten facts of the previous one.
    mutating func end(now: MonotonicTime, time: () -> String) -> [JSONValue] {
        intervalEnd = now + AuditLines.interval
        guard !facts.isEmpty else { return [] }
        let time = time()
        var lines = repeats.filter { $0.value > 0 }.map { AuditLines.line($0.key, time: time, repeated: $0.value) }
        for (client, count) in unwritten {
            lines.append([
                "time": .string(time), "who": client.map { .string(AuditLines.name($0)) } ?? .null,
                "unwritten": JSONValue(count),
            ])
        }
        repeats = [:]
        facts = [:]
        unwritten = [:]
        return lines
    }

    private static func line(_ entry: Entry, time: String, repeated: Int) -> JSONValue {
        var members: JSONMembers = .pairs([
            "time": .string(time), "who": .string(name(entry.fact.who)), "from": .string(entry.from),
            "action": .string(entry.fact.action), "object": .string(entry.fact.object),
            "allowed": .bool(entry.fact.refusal == nil),
        ])
        members.text("account", entry.fact.account)
        members.text("refusal", entry.fact.refusal)
        if repeated > 0 { members.value("repeated", JSONValue(repeated)) }
        return .object(members)
    }

    private static func name(_ client: Authority) -> String {
        switch client {
        case .operator: "operator"
        case .credential(let id): "credential \(id)"
        case .pod(let name): "pod \(name)"
        case .queuePort: "queue port"
        case .console: "console"
        }
    }
}

/// Writes the lines to their file, on another thread.
final class AuditLog {
    /// When the file has this size, it becomes `audit.log.1`, and a new one begins.
    static let fileBytes = 8 << 20
    /// The most bytes of lines that may wait for a slow disk. Further lines are dropped.
    static let waitingBytes = 1 << 20

    private let loop: EventLoop
    private let path: String
    private var lines = AuditLines()
    private var waiting: [UInt8] = []
    private var isWriting = false
    private var hasFailed = false

    var onFailure: ((String) -> Void)?

    init(loop: EventLoop, path: String) {
        self.loop = loop
        self.path = path
    }

    func note(_ fact: AuditFact, from: String) {
        if let line = lines.note(fact, from: from, time: wallTime) { add([line]) }
    }

    /// Writes the counts of repeated facts when their interval is over. Call it regularly.
    func tick() { add(lines.endInterval(now: loop.now, time: wallTime)) }

    /// Writes what is left, before the process ends.
    func close() {
        add(lines.end(now: loop.now, time: wallTime), isLast: true)
        _ = AuditLog.write(waiting, to: path)
        waiting = []
    }

    private func add(_ documents: [JSONValue], isLast: Bool = false) {
        for document in documents where waiting.count < AuditLog.waitingBytes { waiting += document.utf8 + [10] }
        guard !isWriting, !isLast, !waiting.isEmpty else { return }
        isWriting = true
        let bytes = waiting
        let path = path
        waiting = []
        loop.blocking {
            AuditLog.write(bytes, to: path)
        } then: { [weak self] error in
            guard let self else { return }
            isWriting = false
            if let error, !hasFailed { onFailure?("the audit log \(path) cannot be written: \(error)") }
            hasFailed = error != nil
            add([])
        }
    }

    /// Appends to the file. Returns the error, if there is one.
    private static func write(_ bytes: [UInt8], to path: String) -> String? {
        guard !bytes.isEmpty else { return nil }
        var info = stat()
        if stat(path, &info) == 0, Int(info.st_size) + bytes.count > fileBytes { rename(path, path + ".1") }
        let descriptor = open(path, O_WRONLY | O_APPEND | O_CREAT | O_CLOEXEC | O_NOFOLLOW, 0o600)
        guard descriptor >= 0 else { return errnoText() }
        defer { Glibc.close(descriptor) }
        return writeAll(descriptor, bytes).map { errnoText($0) }
    }
}

extension ByteStream {
    /// Where the client is, for the audit log: the host, or the user of a Unix socket.
    var peerText: String { peerAddress?.hostText ?? peerUID.map { "uid \($0)" } ?? "" }
}
