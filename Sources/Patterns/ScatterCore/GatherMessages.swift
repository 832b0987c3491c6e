// Messages between the root of a job and its leaves. Each message is one frame on a raw stream.
//
//     root ─ durable ─▶ leaf ─ offer… ask… ─▶ root ─ adopted… shard input… inputEnd ─▶ leaf ─ output… finished ─▶ root ─ release ─▶ leaf
//
// A leaf asks ahead, and says `started` when a shard reaches its program. The others come back with `returned`.
//
// Large input and results go between the leaf and the content store, and the messages only name the blobs. If the store
// fails the leaf, they pass through the root, which knows how to wait for nodes and room.
//
// Frames of a shard carry its attempt, so that late frames of an earlier attempt are recognised.
//
// A job of an older client is not replicated. That client exchanges input and result with the root, and the root's leaves
// may be older too: they get `leafWelcome` and the files instead of `durable`, answer with `ended`, and keep no results.
//
//     client ─ clientHello file… filesEnd input… inputEnd consumed… done ─▶ root
//     client ◀─ clientWelcome result… resultEnd progress… final ────────── root
import Model
import ScatterJobs
import Wire

/// Bounds of this protocol.
public enum GatherLimits {
    public static let version: UInt8 = 1
    /// Sent in the channel field of every frame, which earlier releases set to 0 and ignore. They close the connection at a
    /// message that they do not know.
    public static let revision: UInt32 = 1
    /// Most bytes of input, result or file in one message.
    public static let chunkBytes = 128 << 10
    /// Largest message; more is refused by the receiver's decoder.
    public static let messageBytes = 512 << 10
    /// Most blobs in one message.
    public static let blobCount = 500
    /// The service that the leaves of a pool dial.
    public static let poolService = "pool/leaf"
    public static let fileCount = 1_000
    public static let pathBytes = 1_024
    public static let errorBytes = 4_096
    /// Longest shard of the sharder `args`: what Linux takes as one argument.
    public static let argumentBytes = 128 << 10
}

/// How a job ended, as the root tells its client.
public struct GatherEnd: Hashable, Sendable {
    public var state: GatherState
    public var progress: GatherProgress
    /// Bytes of the whole result.
    public var resultBytes: UInt64
    /// Exit code of the failed shard of lowest number.
    public var leafExit: Int32?
    public var deadlinePassed: Bool
    /// The reason why the job ended, if the shards were not the reason but the merge or the root itself.
    public var message: String?

    public init(
        state: GatherState, progress: GatherProgress, resultBytes: UInt64, leafExit: Int32? = nil,
        deadlinePassed: Bool = false,
        message: String? = nil
    ) {
        self.state = state
        self.progress = progress
        self.resultBytes = resultBytes
        self.leafExit = leafExit
        self.deadlinePassed = deadlinePassed
        self.message = message
    }

    /// The exit code of `scatter`, `gather wait` and `gather result`; see docs/reference/cli.md, "Exit codes". A partial result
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

/// An order to run a shard.
public struct ShardOrder: Hashable, Sendable {
    public var attempt: AttemptID
    public var shard: Int
    /// Of all shards; nil while it is not known.
    public var total: Int?
    /// From 1.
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

public enum GatherMessage: Hashable, Sendable {
    // Client to root.
    /// `fetches`: only the result is wanted; nothing will be fed. `detaches`: the client goes when its input is taken.
    case clientHello(fetches: Bool, detaches: Bool, resultOffset: UInt64)
    /// A part of a file for the leaves' working directory; its parts come in order, the last one says so.
    case file(path: String, executable: Bool, bytes: [UInt8], isLast: Bool)
    case filesEnd
    case input([UInt8])
    case inputEnd
    /// So many bytes of the result have been passed on.
    case consumed(UInt64)
    /// The end was heard.
    case done

    // Root to client.
    /// `instance` is another one in each root: what was fed to one its successor does not have.
    case clientWelcome(instance: UInt64, inputTaken: UInt64, filesTaken: Bool, inputEnded: Bool)
    /// All input is here; a client that detaches may go.
    case inputTaken
    case result([UInt8])
    /// The result is whole: so many bytes.
    case resultEnd(UInt64)
    case progress(GatherProgress)
    /// What each node does. Only for a client that has asked for it when it created the job: earlier releases do not know it.
    case nodes([GatherNodeShare])
    indirect case final(GatherEnd)

    // Leaf to root.
    case leafHello(name: String, node: String)
    case ask
    /// A part of an attempt's result. Of one that fails it is the end of its standard error.
    case output(AttemptID, [UInt8])
    case ended(AttemptID, AttemptOutcome)
    /// Says that the leaf is there; answered by nothing.
    case alive
    /// Replaces `alive` while nothing runs at the leaf, and this attempt waits for a slot.
    case queued(AttemptID)
    /// Ends an attempt of a replicated job. Its output was the standard error, the result and the files, in this order.
    case finished(AttemptID, AttemptOutcome, AttemptFacts)
    /// An attempt from an earlier connection, still running or with a result that is not committed yet.
    case offer(AttemptID, shard: Int, number: Int)
    /// The leaf cannot run any shard of this job, and no other will.
    case giveUp(String, standardError: String)
    /// In place of `output`: blobs that hold the whole result as a batch, head included.
    case storedOutput(AttemptID, [Blob])
    /// The leaf cannot fetch the shard's input, so the root must send all of it.
    case inputWanted(AttemptID, shard: Int)
    /// The leaf's node, as the holders of blobs name it.
    case onNode(NodeID)
    /// The program works on this attempt. Left out if its end comes first.
    case started(AttemptID)
    /// The leaf drops these attempts, which have not reached the program, and its open asks.
    case returned([AttemptID])
    /// The leaf drops all attempts that it has not reported as started, and asks for no more.
    case leaving

    // Root to leaf.
    case leafWelcome(job: String)
    case shard(ShardOrder)
    case shardInput(AttemptID, [UInt8])
    /// Input that follows the bytes of `shardInput`.
    case storedInput(AttemptID, [BlobPart])
    case shardInputEnd(AttemptID)
    /// `grace` between TERM and KILL.
    case cancel(AttemptID, grace: TimeSpan)
    /// Answered by `returned`.
    case recall
    /// The job is over.
    case stop
    /// To a leaf of a pool, which has no job: the words of the container that it is from now on, until that job is over.
    case employ([String])
    /// The job is replicated and open: the leaf finds its specification and files in the cluster.
    case durable(epoch: Int)
    /// An offered attempt continues under a new id. Otherwise it is cancelled.
    case adopted(AttemptID, as: AttemptID)
    /// These results are committed.
    case release([AttemptID])

    /// Between clients, the root and its leaves. A peer of an earlier release closes the connection at this message.
    case inspection(Inspection)
    /// Between a client and the root, from feature level 4.
    case direct(DirectMessage)

    private var kind: UInt8 {
        switch self {
        case .clientHello: 1
        case .file: 2
        case .filesEnd: 3
        case .input: 4
        case .inputEnd: 5
        case .consumed: 6
        case .done: 7
        case .clientWelcome: 16
        case .inputTaken: 17
        case .result: 18
        case .resultEnd: 19
        case .progress: 20
        case .final: 21
        case .nodes: 22
        case .leafHello: 32
        case .ask: 33
        case .output: 34
        case .ended: 35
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
        case .leafWelcome: 48
        case .shard: 49
        case .shardInput: 50
        case .shardInputEnd: 51
        case .cancel: 52
        case .stop: 53
        case .employ: 54
        case .durable: 55
        case .adopted: 56
        case .release: 57
        case .storedInput: 58
        case .inspection: 90
        case .direct: 91
        }
    }

    /// A whole frame. Bytes in one message are at most ``GatherLimits/chunkBytes``: the sender's care.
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
        case .file(_, _, let bytes, _), .input(let bytes), .result(let bytes), .output(_, let bytes),
            .shardInput(_, let bytes):
            bytes.count
        default: 0
        }
    }

    private func write(_ w: inout ByteWriter) {
        switch self {
        case .clientHello(let fetches, let detaches, let offset):
            w.u8(GatherLimits.version)
            w.bool(fetches)
            w.bool(detaches)
            w.u64(offset)
        case .file(let path, let executable, let bytes, let isLast):
            w.string(path)
            w.bool(executable)
            w.bool(isLast)
            w.raw(bytes)
        case .input(let bytes), .result(let bytes): w.raw(bytes)
        case .consumed(let count), .resultEnd(let count): w.u64(count)
        case .clientWelcome(let instance, let taken, let files, let ended):
            w.u8(GatherLimits.version)
            w.u64(instance)
            w.u64(taken)
            w.bool(files)
            w.bool(ended)
        case .progress(let progress): progress.encode(into: &w)
        case .nodes(let shares):
            w.count(shares.count)
            for share in shares {
                w.string(share.node)
                w.natural(share.done)
                w.natural(share.running)
            }
        case .final(let end):
            w.string(end.state.rawValue)
            end.progress.encode(into: &w)
            w.u64(end.resultBytes)
            w.optional(end.leafExit) { $0.u32(UInt32(bitPattern: $1)) }
            w.bool(end.deadlinePassed)
            w.optionalString(end.message)
        case .leafHello(let name, let node):
            w.u8(GatherLimits.version)
            w.string(name)
            w.string(node)
        case .output(let attempt, let bytes), .shardInput(let attempt, let bytes):
            w.u64(attempt.number)
            w.raw(bytes)
        case .ended(let attempt, let outcome):
            w.u64(attempt.number)
            outcome.encode(into: &w)
        case .leafWelcome(let job):
            w.u8(GatherLimits.version)
            w.string(job)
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
        case .employ(let words): w.strings(words)
        case .inspection(let inspection): inspection.encode(into: &w)
        case .direct(let message): message.encode(into: &w)
        case .finished(let attempt, let outcome, let facts):
            w.u64(attempt.number)
            outcome.encode(into: &w)
            facts.encode(into: &w)
        case .queued(let attempt), .started(let attempt): w.u64(attempt.number)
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
        case .filesEnd, .inputEnd, .done, .inputTaken, .ask, .alive, .stop, .recall, .leaving: break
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
        case 1:
            try version(&r)
            return .clientHello(fetches: try r.bool(), detaches: try r.bool(), resultOffset: try r.u64())
        case 2:
            let path = try r.string(max: GatherLimits.pathBytes)
            let (executable, isLast) = (try r.bool(), try r.bool())
            return .file(path: path, executable: executable, bytes: Array(r.rest()), isLast: isLast)
        case 3: return .filesEnd
        case 4: return .input(Array(r.rest()))
        case 5: return .inputEnd
        case 6: return .consumed(try r.u64())
        case 7: return .done
        case 16:
            try version(&r)
            return .clientWelcome(
                instance: try r.u64(), inputTaken: try r.u64(), filesTaken: try r.bool(), inputEnded: try r.bool())
        case 17: return .inputTaken
        case 18: return .result(Array(r.rest()))
        case 19: return .resultEnd(try r.u64())
        case 20: return .progress(try GatherProgress(decoding: &r))
        case 21:
            let state: GatherState = try r.named("state")
            return .final(
                GatherEnd(
                    state: state, progress: try GatherProgress(decoding: &r), resultBytes: try r.u64(),
                    leafExit: try r.optional { reader throws(WireError) in Int32(bitPattern: try reader.u32()) },
                    deadlinePassed: try r.bool(), message: try r.optionalString(max: GatherLimits.errorBytes)))
        case 22:
            let count = try r.count(max: GatherNodeShare.limit, itemBytes: 3)
            var shares: [GatherNodeShare] = []
            for _ in 0..<count {
                shares.append(
                    GatherNodeShare(
                        node: try r.string(max: Limits.nameBytes), done: try r.natural(max: GatherProgress.shardLimit),
                        running: try r.natural(max: GatherProgress.shardLimit)))
            }
            return .nodes(shares)
        case 32:
            try version(&r)
            return .leafHello(name: try r.string(max: Limits.nameBytes), node: try r.string(max: Limits.nameBytes))
        case 33: return .ask
        case 34: return .output(AttemptID(try r.u64()), Array(r.rest()))
        case 35: return .ended(AttemptID(try r.u64()), try AttemptOutcome(decoding: &r))
        case 36: return .alive
        case 47: return .queued(AttemptID(try r.u64()))
        case 37:
            return .finished(AttemptID(try r.u64()), try AttemptOutcome(decoding: &r), try AttemptFacts(decoding: &r))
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
        case 84: return .onNode(try NodeID(reading: &r))
        case 48:
            try version(&r)
            return .leafWelcome(job: try r.string(max: Limits.nameBytes))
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
        case 54: return .employ(try r.strings(maxCount: 1_000, bytes: PodLimits.specBytes))
        default: throw .invalid(at: 0, what: "gather message \(kind)")
        }
    }
}

extension AttemptOutcome {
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
            // A root of 0.2.0 knows no other tags for the last two. It retries the shard, and shows the text.
            w.u8(3)
            w.string(LegacyWording.outOfMemory)
        case .notStored(let why):
            w.u8(3)
            w.string(LegacyWording.notStored + why)
        }
    }

    fileprivate init(decoding r: inout ByteReader) throws(WireError) {
        let at = r.position
        switch try r.u8() {
        case 0: self = .exited(Int32(bitPattern: try r.u32()))
        case 1: self = .signalled(Int32(bitPattern: try r.u32()))
        case 2: self = .timedOut
        case 3:
            let (why, prefix) = (try r.string(max: GatherLimits.errorBytes), LegacyWording.notStored.utf8)
            if why.utf8.starts(with: prefix) {
                self = .notStored(String(decoding: why.utf8.dropFirst(prefix.count), as: UTF8.self))
            } else {
                self = why == LegacyWording.outOfMemory ? .outOfMemory : .notStarted(why)
            }
        case 4: self = .impossible(try r.string(max: GatherLimits.errorBytes))
        case 5: self = .cancelled
        default: throw .invalid(at: at, what: "outcome of an attempt")
        }
    }
}
