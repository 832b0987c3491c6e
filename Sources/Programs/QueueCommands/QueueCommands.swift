// `coterie queue …`: handles jobs from the command line. A lease token names a reservation, so no connection must stay
// open for it.
import API
import ArgumentParser
import Client
import CommandKit
import Manifests
import Model
import Protocol
import Queues
import Wire

package struct QueueGroup: ParsableCommand {
    package static let configuration = CommandConfiguration(
        commandName: "queue", abstract: "Durable job queues.",
        discussion: """
            A job is reserved under a lease, which `queue reserve` prints, and deleted with it when it is done.

            echo 'hello' | coterie queue put greetings
            coterie queue reserve greetings
            coterie queue delete ID --lease LEASE
            """,
        subcommands: [
            QueuePut.self, QueueReserve.self, QueueDelete.self, QueueRelease.self, QueueBury.self, QueueTouch.self,
            QueueKick.self, QueueGiveBack.self,
            QueuePeek.self, QueuePause.self, QueuePurge.self, QueueStats.self, QueueList.self, QueueSet.self,
            QueueJobs.self, QueueCancel.self, QueueResultCommand.self, QueueSettingsCommand.self, QueueImport.self,
        ])

    package init() {}
}

package func checkTube(_ name: String) throws(CoterieError) {
    guard QueueLimits.isValidTube(name) else {
        throw CoterieError(
            .badInput, "\(name) is no tube's name",
            hint: "1 to 200 of A-Z a-z 0-9 - + / ; . $ _ ( ), not beginning with -")
    }
}

func milliseconds(_ span: TimeSpan, _ flag: String) throws(CoterieError) -> UInt64 {
    let value = UInt64(clamping: span.milliseconds)
    guard value <= QueueLimits.milliseconds else {
        throw CoterieError(.badInput, "\(flag) \(span) is too long", hint: "at most 2^32 - 1 seconds")
    }
    return value
}

/// Carries out an action on one job, and prints `done` or that the job was buried instead.
func perform(_ action: QueueAPI.Action, on id: UInt64, done: String) throws {
    try Invocation.withClient { client in
        let isBuried: Bool = try await QueueAPI(client).perform(action, on: id) == .buried
        Invocation.show(["id": JSONValue(id), "state": .string(isBuried ? "buried" : done)]) { _ in
            isBuried ? "buried \(id): it was tried as often as its tube allows\n" : "\(done) \(id)\n"
        }
    }
}

func parseJobState(_ name: String) throws(CoterieError) -> JobState {
    guard let state = JobState(name: name) else {
        throw CoterieError(.badInput, "--state \(name): unknown state", hint: "ready, reserved, delayed or buried")
    }
    return state
}

struct QueueReserve: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "reserve", abstract: "Take the next job of one or more tubes.",
        discussion: """
            The job stays reserved for its time to run; delete, release, bury or touch it with its lease token. Without --wait a tube \
            without ready jobs ends it at once with exit code 4; with --wait, exit code 6 when the time has passed.

            coterie queue reserve jobs --wait 10s --json
            """)
    @Argument(help: "Tubes; the most urgent job of all of them is taken.") var tubes: [String]
    @Option(help: "How long to wait for a job.", transform: parseDuration) var wait: TimeSpan?
    @OptionGroup(title: GlobalFlags.title) var global: GlobalFlags

    func run() throws {
        for tube in tubes { try checkTube(tube) }
        let tubes = tubes
        let wait = wait
        try Invocation.withClient { client in
            guard let job = try await QueueAPI(client).reserve(from: tubes, wait: wait).first else {
                let what = "no job is ready in \(tubes.joined(separator: ", "))"
                if let wait { throw CoterieError(.deadline, "\(what) after \(wait)") }
                throw CoterieError(.notFound, what, hint: "wait for one with --wait 10s")
            }
            var document: JSONMembers = .pairs([
                "id": JSONValue(job.id), "tube": .string(job.tube), "lease": JSONValue(job.lease),
            ])
            document.append(bodyMember(job.body))
            document.add([
                "reserves": JSONValue(job.reserves), "priority": JSONValue(job.priority),
                "ttrMilliseconds": JSONValue(job.ttrMilliseconds),
            ])
            guard !Invocation.options.json else { return Invocation.print(.object(document)) }
            writeError(
                "job \(job.id) of \(job.tube), lease \(job.lease), for \(TimeSpan.milliseconds(Int64(clamping: job.ttrMilliseconds)))"
            )
            writeBody(job.body)
        }
    }
}

/// True for values that are not worth showing to people. These are zero or empty values; some of beanstalkd's numbers
/// are strings.
private func isZero(_ value: JSONValue) -> Bool {
    ["0", "\"0\"", "0.0", "\"0.000000\"", "\"\""].contains(value.text())
}

/// Writes a job's body: byte for byte into a pipe or file, and as text to a terminal.
func writeBody(_ body: [UInt8]) {
    guard isTerminal(1) else { return writeOut(body) }
    writeOut(String(decoding: body, as: UTF8.self) + (body.last == 10 ? "" : "\n"))
}

func bodyMember(_ body: [UInt8]) -> JSONValue.Member {
    if let text = String(validating: body, as: UTF8.self) { return .init("body", .string(text)) }
    return .init("bodyBase64", .string(Base64.encode(body)))
}

struct QueueDelete: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "delete", abstract: "Delete a job: it is done.",
        discussion:
            "A job that is not reserved needs no lease. To stop a running job, use `queue cancel`.\n\ncoterie queue delete 12 --lease 34"
    )
    @Argument(help: "The job's id.") var id: UInt64
    @Option(help: "The token of its reservation.") var lease: UInt64?
    @OptionGroup(title: GlobalFlags.title) var global: GlobalFlags

    func run() throws {
        try perform(.delete(lease: lease), on: id, done: "deleted")
    }
}

struct QueueRelease: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "release", abstract: "Give a reserved job back.",
        discussion: "coterie queue release 12 --lease 34 --delay 10s")
    @Argument(help: "The job's id.") var id: UInt64
    @Option(help: "The token of its reservation.") var lease: UInt64
    @Option(help: "Smaller is sooner (default: as it was).") var priority: UInt32?
    @Option(help: "How long it stays away.", transform: parseDuration) var delay: TimeSpan = .zero
    @OptionGroup(title: GlobalFlags.title) var global: GlobalFlags

    func run() throws {
        let delay: UInt64 = try milliseconds(delay, "--delay")
        try perform(
            .release(lease: lease, priority: priority, delayMilliseconds: delay), on: id,
            done: delay > 0 ? "delayed" : "released")
    }
}

/// Releases the jobs of a killed `coterie work`. The guard process that watches the worker runs this command.
struct QueueGiveBack: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "give-back", abstract: "Give back all jobs of a worker that was killed.", shouldDisplay: false)
    @Argument(help: "The number under which the worker had reserved them.") var holder: UInt64
    @OptionGroup(title: GlobalFlags.title) var global: GlobalFlags

    func run() throws {
        try Invocation.withClient { [holder] client in try await QueueAPI(client).giveBack(holder: holder) }
    }
}

struct QueueBury: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "bury", abstract: "Put a reserved job aside until it is kicked.",
        discussion: "coterie queue bury 12 --lease 34")
    @Argument(help: "The job's id.") var id: UInt64
    @Option(help: "The token of its reservation.") var lease: UInt64
    @Option(help: "Smaller is sooner (default: as it was).") var priority: UInt32?
    @OptionGroup(title: GlobalFlags.title) var global: GlobalFlags

    func run() throws {
        try perform(.bury(lease: lease, priority: priority), on: id, done: "buried")
    }
}

struct QueueTouch: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "touch", abstract: "Let a job's time to run begin again.",
        discussion: "coterie queue touch 12 --lease 34")
    @Argument(help: "The job's id.") var id: UInt64
    @Option(help: "The token of its reservation.") var lease: UInt64
    @OptionGroup(title: GlobalFlags.title) var global: GlobalFlags

    func run() throws {
        try perform(.touch(lease: lease), on: id, done: "touched")
    }
}

struct QueueKick: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "kick", abstract: "Make buried jobs ready again.",
        discussion: "coterie queue kick jobs\ncoterie queue kick jobs --id 12\ncoterie queue kick jobs 10 --delayed")
    @Argument(help: "The tube.") var tube: String
    @Argument(help: "Maximum number of jobs (default: all).") var count: Int?
    @Option(help: "Only this job; may be repeated.") var id: [UInt64] = []
    @Flag(help: "Take delayed jobs instead, which then run early.") var delayed: Bool = false
    @OptionGroup(title: GlobalFlags.title) var global: GlobalFlags

    func run() throws {
        try checkTube(tube)
        if let count, count <= 0 || count > Int(UInt32.max) {
            throw CoterieError(.badInput, "kick \(count): a positive number is needed")
        }
        guard count == nil || id.isEmpty else { throw CoterieError(.badInput, "kick: either a number of jobs or --id") }
        let (tube, count, ids): (String, Int, [UInt64]) = (tube, count ?? .max, Set(id).sorted())
        let state: JobState = delayed ? .delayed : .buried
        try Invocation.withClient { client in
            for (done, id) in ids.enumerated() {
                do throws(CoterieError) {
                    try await QueueAPI(client).kick(tube, job: id, state: state)
                } catch {
                    var error: CoterieError = error
                    let kicked: String = ids[..<done].map(String.init).joined(separator: ", ")
                    if done > 0 { error.message += "; kicked only \(kicked)" }
                    throw error
                }
            }
            let total: Int = ids.isEmpty ? try await QueueAPI(client).kick(tube, count: count, state: state) : ids.count
            if total == 0 { writeError("coterie: \(tube) has no \(state.name) job") }
            Invocation.show(["kicked": JSONValue(total)]) { _ in "kicked \(total)\n" }
        }
    }
}

struct QueuePeek: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "peek", abstract: "Look at a job without taking it.",
        discussion:
            "A number is a job's id; anything else a tube, whose next job is shown.\n\n"
            + "coterie queue peek 12\ncoterie queue peek jobs --state buried"
    )
    @Argument(help: "A job's id or a tube.") var target: String = "default"
    @Option(help: "Of a tube: ready, delayed, buried or reserved (default: ready, else delayed, else buried).")
    var state: String?
    @OptionGroup(title: GlobalFlags.title) var global: GlobalFlags

    func run() throws {
        let state: JobState? = try state.map(parseJobState)
        let query: Query = if state == nil, let id = UInt64(target) { .job(id) } else { .nextJob(target, state: state) }
        try Invocation.withClient { client in
            let job = try await client.query(query)
            guard !Invocation.options.json else { return Invocation.print(job) }
            writeError(
                "job \(job.cell("id")) of \(job.cell("tube")), \(job.cell("state")), priority \(job.cell("priority"))")
            if let failure = job["failure"] { writeError("last failure: " + failureText(failure)) }
            if let text = job["body"]?.stringValue {
                writeBody(Array(text.utf8))
            } else if let body = job["bodyBase64"]?.stringValue.flatMap({ Base64.decode($0) }) {
                writeBody(body)
            }
        }
    }
}

struct QueuePause: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "pause", abstract: "Let nothing be reserved from a tube for a while; 0 ends a pause.",
        discussion: "coterie queue pause jobs 5m")
    @Argument(help: "The tube.") var tube: String
    @Argument(help: "How long.", transform: parseDuration) var span: TimeSpan
    @OptionGroup(title: GlobalFlags.title) var global: GlobalFlags

    func run() throws {
        try checkTube(tube)
        let pause = try milliseconds(span, "pause")
        let tube = tube
        let span = span
        try Invocation.withClient { client in
            try await QueueAPI(client).pause(tube, milliseconds: pause, creates: false)
            Invocation.show(["tube": .string(tube), "pausedMilliseconds": JSONValue(pause)]) { _ in
                pause == 0 ? "\(tube) is resumed\n" : "\(tube) is paused for \(span)\n"
            }
        }
    }
}

struct QueuePurge: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "purge", abstract: "Delete every job of a tube that is not reserved.",
        discussion: "coterie queue purge jobs")
    @Argument(help: "The tube.") var tube: String
    @OptionGroup(title: GlobalFlags.title) var global: GlobalFlags

    func run() throws {
        try checkTube(tube)
        let tube = tube
        try Invocation.withClient { client in
            guard let count = try await QueueAPI(client).purge(tube) else {
                throw CoterieError(.notFound, "there is no tube \(tube)")
            }
            Invocation.show(["purged": JSONValue(count)]) { _ in "purged \(count)\n" }
        }
    }
}

struct QueueStats: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "stats", abstract: "Show beanstalkd's figures, of all queues, a tube or a job.",
        discussion:
            "What is zero is left out; --json has all.\n\n"
            + "coterie queue stats\ncoterie queue stats jobs\ncoterie queue stats --job 12")
    @Argument(help: "The tube.") var tube: String?
    @Option(help: "A job's id.") var job: UInt64?
    @OptionGroup(title: GlobalFlags.title) var global: GlobalFlags

    func run() throws {
        let query: Query = job.map { .jobStatistics($0) } ?? tube.map { .queue($0) } ?? .queueTotals
        try Invocation.withClient { client in
            Invocation.show(try await client.query(query)) { document in
                var table = Table("", "")
                for member in document.objectValue ?? [] where !isZero(member.value) {
                    table.add(member.key, document.cell(member.key))
                }
                return table.text(headers: false)
            }
        }
    }
}

package struct QueueList: ParsableCommand {
    package static let configuration = CommandConfiguration(
        commandName: "list", abstract: "List the tubes.", discussion: "coterie queue list --json")

    @OptionGroup(title: GlobalFlags.title) var global: GlobalFlags

    package init() {}

    package func run() throws {
        try Invocation.withClient { client in Invocation.show(try await client.query(.queues), human: QueueList.text) }
    }

    package static func text(_ document: JSONValue) -> String {
        var table = Table("TUBE", "READY", "RESERVED", "DELAYED", "BURIED", "WAITING")
        for tube in document.list("tubes") {
            table.add(["name", "ready", "reserved", "delayed", "buried", "waiting"].map { tube.cell($0) })
        }
        return table.text()
    }
}

struct QueueSet: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "set", abstract: "Change settings of a tube; an empty value restores the default.",
        discussion:
            "Settings: \(TubeSettings.names.joined(separator: ", ")).\n\n"
            + "coterie queue set jobs max-attempts=5 backoff=2s\ncoterie queue set jobs max-attempts="
    )
    @Argument(help: "The tube.") var tube: String
    @Argument(help: "NAME=VALUE, one or more.") var settings: [String]
    @OptionGroup(title: GlobalFlags.title) var global: GlobalFlags

    func run() throws {
        try checkTube(tube)
        let pairs = try parsePairs(settings, for: "set")
        for name in pairs.keys.sorted() where !TubeSettings.names.contains(name) {
            throw CoterieError(
                .badInput, "a tube has no setting \(name)",
                hint: Suggestion.hint(for: name, among: TubeSettings.names)
                    ?? "one of \(TubeSettings.names.joined(separator: ", "))")
        }
        let tube = tube
        try Invocation.withClient { client in
            try await QueueAPI(client).set(pairs, of: tube)
            let members = pairs.sorted { $0.key < $1.key }.map { JSONValue.Member($0.key, .string($0.value)) }
            Invocation.show(["tube": .string(tube), "settings": .object(members)]) { _ in "\(tube) is set\n" }
        }
    }
}
