// Messages between the root of a job and its leaves. Each message is one frame on a raw stream.
//
//     root ─ durable ─▶ leaf ─ offer… ask… ─▶ root ─ adopted… shard input… inputEnd ─▶ leaf ─ output… finished ─▶ root ─ release ─▶ leaf
//
// A leaf requests shards in advance, and sends `started` when a shard reaches its program. It gives back shards that it
// will not start with `returned`.
//
// Large input and results go between the leaf and the content store, and the messages only name the blobs. If the leaf
// cannot use the store, the data passes through the root, which can wait for nodes and disk space.
//
// Frames of a shard carry its attempt, so that late frames of an earlier attempt are recognised.
import Model
import ScatterJobs
import Wire

/// Bounds of this protocol.
public enum GatherLimits {
    public static let version: UInt8 = 1
    /// The protocol revision, sent in the channel field of every frame. Roots and leaves of 0.7.0 use only a part of
    /// the protocol with a peer that sends 0.
    public static let revision: UInt32 = 1
    /// Most bytes of input or result in one message.
    public static let chunkBytes = 128 << 10
    /// Largest message; more is refused by the receiver's decoder.
    public static let messageBytes = 512 << 10
    /// Most blobs in one message.
    public static let blobCount = 500
    public static let pathBytes = 1_024
    public static let errorBytes = 4_096
    /// The maximum size of a shard that is passed as a command-line argument. This is Linux's limit for one argument.
    public static let argumentBytes = 128 << 10
}

/// How a job ended, as its client reports it.
public struct GatherEnd: Hashable, Sendable {
    public var state: GatherState
    public var progress: GatherProgress
    /// The exit code of the failed shard with the lowest number.
    public var leafExit: Int32?
    public var deadlinePassed: Bool
    /// Why the job ended, if the merge or the root itself caused the end. Nil if the shards' outcomes decided it.
    public var message: String?

    public init(
        state: GatherState, progress: GatherProgress, leafExit: Int32? = nil,
        deadlinePassed: Bool = false,
        message: String? = nil
    ) {
        self.state = state
        self.progress = progress
        self.leafExit = leafExit
        self.deadlinePassed = deadlinePassed
        self.message = message
    }

    /// The exit code of `scatter` and `gather result`; see docs/reference/cli.md, "Exit codes". A partial result
    /// counts as success if it reaches `--min-success`.
    public func exitCode(propagate: Bool = false) -> Int32 {
        switch state {
        case .succeeded, .partial: return ExitCode.done.rawValue
        case .cancelled: return propagate ? ExitCode.ownFailure.rawValue : ExitCode.failed.rawValue
        case .running: return propagate ? ExitCode.ownFailure.rawValue : ExitCode.deadline.rawValue
        case .failed:
            if propagate {
                return message == nil ? leafExit ?? ExitCode.ownFailure.rawValue : ExitCode.ownFailure.rawValue
            }
            if message != nil { return (deadlinePassed ? ExitCode.deadline : .failed).rawValue }
            if progress.successful > 0 { return ExitCode.partial.rawValue }
            return deadlinePassed ? ExitCode.deadline.rawValue : ExitCode.failed.rawValue
        }
    }
}

/// The root's instruction to a leaf to run a shard.
public struct ShardOrder: Hashable, Sendable {
    public var attempt: AttemptID
    public var shard: Int
    /// The number of shards in the job; nil while it is not known.
    public var total: Int?
    /// The attempt's number among the attempts of its shard, from 1.
    public var number: Int
    /// Time that the shard has left.
    public var time: TimeSpan?
    public var inputBytes: UInt64

    public init(attempt: AttemptID, shard: Int, total: Int?, number: Int, time: TimeSpan?, inputBytes: UInt64) {
        self.attempt = attempt
        self.shard = shard
        self.total = total
        self.number = number
        self.time = time
        self.inputBytes = inputBytes
    }
}

/// The large cases are indirect, because every effect of the root and the leaf has the size of the largest case.
public enum GatherMessage: Hashable, Sendable {
    // Leaf to root.
    case leafHello(name: String, node: String)
    case ask
    /// A part of an attempt's result. For a failed attempt, the bytes are the end of its standard error.
    case output(AttemptID, [UInt8])
    /// A heartbeat, which has no reply.
    case alive
    /// The heartbeat that replaces `alive` while the leaf runs nothing because this attempt waits for a slot (a turn on
    /// one of the node's cores).
    case queued(AttemptID)
    /// Ends an attempt. The preceding `output` messages carried the attempt's standard error,
    /// result and files, in this order.
    indirect case finished(AttemptID, AttemptOutcome, AttemptFacts)
    /// Tells the root of an attempt that the leaf has from an earlier connection. The attempt is still running, or its
    /// result is not committed yet.
    case offer(AttemptID, shard: Int, number: Int)
    /// The leaf cannot run any shard of this job, for example because its setup has failed.
    case giveUp(String, standardError: String)
    /// Sent in place of `output` if the leaf has stored the result itself. The blobs hold the whole result, including
    /// its head, in the stored format of a result batch.
    case storedOutput(AttemptID, [Blob])
    /// The leaf cannot fetch the shard's input, so the root must send all of it.
    case inputWanted(AttemptID, shard: Int)
    /// The id of the leaf's node, in the form in which blobs list their holders.
    case onNode(NodeID)
    /// The program has started this attempt. The message is omitted if the attempt ends before it is sent.
    case started(AttemptID)
    /// The leaf gives back these attempts, which have not reached the program, and withdraws its open `ask` messages.
    case returned([AttemptID])
    /// The leaf drops all attempts that it has not reported as started, and asks for no more.
    case leaving
    /// The leaf closes the connection because it hears nothing, and keeps its shard.
    case redialling
    /// The cluster has committed a checkpoint of this attempt. It is progress if the next attempt would begin further on.
    case checkpointStored(AttemptID, isProgress: Bool = true)
    /// A list of the host's files that a following result names: see ``HostFileRecord``.
    case hostFiles([UInt8])

    // Root to leaf.
    indirect case shard(ShardOrder)
    case shardInput(AttemptID, [UInt8])
    /// The next part of the shard's input, which the leaf fetches from the content store. It follows any bytes that
    /// were sent with `shardInput`.
    case storedInput(AttemptID, [BlobPart])
    case shardInputEnd(AttemptID)
    /// Stops an attempt. `grace` is the time between SIGTERM and SIGKILL.
    case cancel(AttemptID, grace: TimeSpan)
    /// Asks the leaf to give back the shards that it has not started. Answered by `returned`.
    case recall
    /// The job is over.
    case stop
    /// Welcomes a leaf to a job that is ready to run. The leaf reads the job's specification and files from
    /// the cluster.
    case durable(epoch: Int)
    /// The root accepts an attempt that the leaf reported with `offer`, and gives it a new id. If the root does not
    /// want the attempt, it sends `cancel` instead.
    case adopted(AttemptID, as: AttemptID)
    /// The results of these attempts are committed, so the leaf can delete its copies.
    case release([AttemptID])
    /// Follows `shard` if the attempt may take its node down: the leaf reports its start, but runs it only after
    /// `proceed`. See ``SlotShares`` for the limit.
    case watch(AttemptID, crowdLimit: Int?)
    /// The job's record has the start of this attempt.
    case proceed(AttemptID)
    /// The job's record has new settings.
    case jobUpdated

    /// Inspects or cancels running shards. Sent between client and root, and between root and leaf.
    indirect case inspection(Inspection)
    /// Carries shards that a client sends straight to the root without storing them, and their results.
    indirect case direct(DirectMessage)

    /// Kinds 1 to 22, 35, 48 and 54 have a meaning for 0.7.0, so a new message must not take them.
    private var kind: UInt8 {
        switch self {
        case .leafHello: 32
        case .ask: 33
        case .output: 34
        case .alive: 36
        case .finished: 37
        case .offer: 38
        case .giveUp: 39
        case .queued: 47
        case .storedOutput: 40
        case .inputWanted: 41
        case .started: 80
        case .returned: 81
        case .recall: 82
        case .leaving: 83
        case .onNode: 84
        case .redialling: 85
        case .shard: 49
        case .shardInput: 50
        case .shardInputEnd: 51
        case .cancel: 52
        case .stop: 53
        case .durable: 55
        case .adopted: 56
        case .release: 57
        case .storedInput: 58
        case .watch: 59
        case .proceed: 60
        case .jobUpdated: 61
        case .checkpointStored(_, let isProgress): isProgress ? 86 : 87
        case .hostFiles: 88
        case .inspection: 90
        case .direct: 91
        }
    }

    /// The message as a complete frame. The sender must keep the data in one message within
    /// ``GatherLimits/chunkBytes``.
    public var encoded: [UInt8] {
        var w = ByteWriter(capacity: 64 + payloadEstimate)
        w.u32(0)
        w.u8(kind)
        w.u32(GatherLimits.revision)
        write(&w)
        w.patch(u32: UInt32(w.count - 4), at: 0)
        return w.bytes
    }

    private var payloadEstimate: Int {
        switch self {
        case .output(_, let bytes), .shardInput(_, let bytes): bytes.count
        default: 0
        }
    }

    private func write(_ w: inout ByteWriter) {
        switch self {
        case .leafHello(let name, let node):
            w.u8(GatherLimits.version)
            w.string(name)
            w.string(node)
        case .output(let attempt, let bytes), .shardInput(let attempt, let bytes):
            w.u64(attempt.number)
            w.raw(bytes)
        case .shard(let order):
            w.u64(order.attempt.number)
            w.natural(order.shard)
            w.optional(order.total) { $0.natural($1) }
            w.natural(order.number)
            w.optional(order.time) { $0.timeSpan(max($1, .zero)) }
            w.u64(order.inputBytes)
        case .shardInputEnd(let attempt): w.u64(attempt.number)
        case .cancel(let attempt, let grace):
            w.u64(attempt.number)
            w.timeSpan(max(grace, .zero))
        case .inspection(let inspection): inspection.encode(into: &w)
        case .direct(let message): message.encode(into: &w)
        case .finished(let attempt, let outcome, let facts):
            w.u64(attempt.number)
            outcome.encode(into: &w)
            facts.encode(into: &w)
            let hasFiles: Bool = !facts.hostFiles.isEmpty
            guard facts.timing != nil || hasFiles else { break }
            for value in [facts.timing?.startedAt, facts.timing?.storedCPU] { w.natural(value ?? 0) }
            if facts.isShortened || facts.hasProgressed || hasFiles { w.bool(facts.isShortened) }
            if facts.hasProgressed || hasFiles { w.bool(facts.hasProgressed) }
            if hasFiles { w.string(facts.hostFiles) }
        case .hostFiles(let list): w.raw(list)
        case .watch(let attempt, let limit):
            w.u64(attempt.number)
            w.natural(limit ?? 0)
        case .queued(let attempt), .started(let attempt), .proceed(let attempt), .checkpointStored(let attempt, _):
            w.u64(attempt.number)
        case .onNode(let node): node.write(to: &w)
        case .offer(let attempt, let shard, let number):
            w.u64(attempt.number)
            w.natural(shard)
            w.natural(number)
        case .giveUp(let why, let standardError):
            w.text(why, max: GatherLimits.errorBytes)
            w.text(standardError, max: GatherLimits.errorBytes)
        case .storedOutput(let attempt, let blobs):
            w.u64(attempt.number)
            blobs.write(to: &w)
        case .storedInput(let attempt, let parts):
            w.u64(attempt.number)
            parts.write(to: &w)
        case .inputWanted(let attempt, let shard):
            w.u64(attempt.number)
            w.natural(shard)
        case .durable(let epoch): w.natural(epoch)
        case .adopted(let old, let new):
            w.u64(old.number)
            w.u64(new.number)
        case .release(let attempts), .returned(let attempts):
            w.count(attempts.count)
            for attempt in attempts { w.u64(attempt.number) }
        case .ask, .alive, .stop, .recall, .leaving, .redialling, .jobUpdated: break
        }
    }

    public init(_ frame: Frame) throws(WireError) {
        var r = ByteReader(frame.payload)
        self = try GatherMessage.read(frame.kind, &r)
        try r.finish()
    }

    private static func version(_ r: inout ByteReader) throws(WireError) {
        guard try r.u8() == GatherLimits.version else { throw .invalid(at: 0, what: "version of the gather protocol") }
    }

    private static func read(_ kind: UInt8, _ r: inout ByteReader) throws(WireError) -> GatherMessage {
        switch kind {
        case 32:
            try version(&r)
            return .leafHello(name: try r.string(max: Limits.nameBytes), node: try r.string(max: Limits.nameBytes))
        case 33: return .ask
        case 34: return .output(AttemptID(try r.u64()), Array(r.rest()))
        case 36: return .alive
        case 47: return .queued(AttemptID(try r.u64()))
        case 37:
            let (attempt, outcome) = (AttemptID(try r.u64()), try AttemptOutcome(decoding: &r))
            var facts = try AttemptFacts(decoding: &r)
            if !r.isAtEnd {
                let (startedAt, cpu): (Int, Int) = (try r.natural(max: 1 << 50), try r.natural(max: 1 << 44))
                if startedAt > 0 { facts.timing = AttemptTiming(startedAt: startedAt, storedCPU: cpu) }
            }
            if !r.isAtEnd { facts.isShortened = try r.bool() }
            if !r.isAtEnd { facts.hasProgressed = try r.bool() }
            if !r.isAtEnd { facts.hostFiles = try r.string(max: HostFileRecord.textBytes) }
            return .finished(attempt, outcome, facts)
        case 88: return .hostFiles(Array(r.rest()))
        case 59:
            let (attempt, limit) = (AttemptID(try r.u64()), try r.natural(max: 1 << 20))
            return .watch(attempt, crowdLimit: limit > 0 ? limit : nil)
        case 60: return .proceed(AttemptID(try r.u64()))
        case 61: return .jobUpdated
        case 86: return .checkpointStored(AttemptID(try r.u64()))
        case 87: return .checkpointStored(AttemptID(try r.u64()), isProgress: false)
        case 38:
            return .offer(
                AttemptID(try r.u64()), shard: try r.natural(max: GatherProgress.shardLimit),
                number: try r.natural(max: 1 << 20))
        case 39:
            return .giveUp(
                try r.string(max: GatherLimits.errorBytes), standardError: try r.string(max: GatherLimits.errorBytes))
        case 40: return .storedOutput(AttemptID(try r.u64()), try [Blob](reading: &r))
        case 41: return .inputWanted(AttemptID(try r.u64()), shard: try r.natural(max: GatherProgress.shardLimit))
        case 58: return .storedInput(AttemptID(try r.u64()), try [BlobPart](reading: &r))
        case 55: return .durable(epoch: try r.natural(max: 1 << 44))
        case 56: return .adopted(AttemptID(try r.u64()), as: AttemptID(try r.u64()))
        case 57, 81:
            var attempts: [AttemptID] = []
            for _ in 0..<(try r.count(max: 1 << 16, itemBytes: 8)) { attempts.append(AttemptID(try r.u64())) }
            return kind == 57 ? .release(attempts) : .returned(attempts)
        case 80: return .started(AttemptID(try r.u64()))
        case 82: return .recall
        case 83: return .leaving
        case 85: return .redialling
        case 84: return .onNode(try NodeID(reading: &r))
        case 49:
            return .shard(
                ShardOrder(
                    attempt: AttemptID(try r.u64()), shard: try r.natural(max: GatherProgress.shardLimit),
                    total: try r.optional { reader throws(WireError) in
                        try reader.natural(max: GatherProgress.shardLimit)
                    },
                    number: try r.natural(max: 1 << 32),
                    time: try r.optional { reader throws(WireError) in try reader.timeSpan() },
                    inputBytes: try r.u64()))
        case 50: return .shardInput(AttemptID(try r.u64()), Array(r.rest()))
        case 51: return .shardInputEnd(AttemptID(try r.u64()))
        case 52: return .cancel(AttemptID(try r.u64()), grace: try r.timeSpan())
        case 53: return .stop
        case 90: return .inspection(try Inspection(decoding: &r))
        case 91: return .direct(try DirectMessage(decoding: &r))
        default: throw .invalid(at: 0, what: "gather message \(kind)")
        }
    }
}

extension AttemptOutcome {
    /// Precedes the limit of `crowdedOut`, in the text of `notStarted`.
    private static let crowdedWords: String = "its node ran out of memory; the number of shards that fit is "
    /// Precedes the reason of `notStored`, in the same text.
    private static let notStoredPrefix: String = "the node could not store its output: "

    fileprivate func encode(into w: inout ByteWriter) {
        switch self {
        case .exited(let code):
            w.u8(0)
            w.u32(UInt32(bitPattern: code))
        case .signalled(let number):
            w.u8(1)
            w.u32(UInt32(bitPattern: number))
        case .timedOut: w.u8(2)
        case .notStarted(let why):
            w.u8(3)
            w.string(why)
        case .impossible(let why):
            w.u8(4)
            w.string(why)
        case .cancelled: w.u8(5)
        case .outOfMemory:
            // The protocol has no tags for the last three outcomes, so they are sent as texts of `notStarted`.
            w.u8(3)
            w.string(LegacyWording.outOfMemory)
        case .notStored(let why):
            w.u8(3)
            w.string(Self.notStoredPrefix + why)
        case .crowdedOut(let limit):
            w.u8(3)
            w.string(AttemptOutcome.crowdedWords + "\(limit)")
        }
    }

    fileprivate init(decoding r: inout ByteReader) throws(WireError) {
        let at = r.position
        switch try r.u8() {
        case 0: self = .exited(Int32(bitPattern: try r.u32()))
        case 1: self = .signalled(Int32(bitPattern: try r.u32()))
        case 2: self = .timedOut
        case 3:
            let why = try r.string(max: GatherLimits.errorBytes)
            let prefix = Self.notStoredPrefix.utf8
            if why.utf8.starts(with: prefix) {
                self = .notStored(String(decoding: why.utf8.dropFirst(prefix.count), as: UTF8.self))
            } else if why.hasPrefix(AttemptOutcome.crowdedWords),
                let limit = UInt16(why.dropFirst(AttemptOutcome.crowdedWords.count)), limit > 0
            {
                self = .crowdedOut(crowdLimit: Int(limit))
            } else {
                self = why == LegacyWording.outOfMemory ? .outOfMemory : .notStarted(why)
            }
        case 4: self = .impossible(try r.string(max: GatherLimits.errorBytes))
        case 5: self = .cancelled
        default: throw .invalid(at: at, what: "outcome of an attempt")
        }
    }
}
