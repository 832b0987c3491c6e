// The node's disk access. The journal and the snapshots have one thread each, so that a large snapshot never delays a
// commit. While one write is being synced, the next batch gathers: group commit without timers.
import Consensus
import EventLoop
import Glibc
import Journal
import Model
import NodeCore
import NodeFiles
import Security
import Transport
import Wire

/// The journal, owned by the storage thread.
///
/// Sendable without a lock: the loop's thread creates it and reads the recovered data before it submits the first work.
/// From then on only closures on the storage thread use it, one after another.
private final class JournalBox: @unchecked Sendable {
    var journal: Journal
    init(_ journal: Journal) { self.journal = journal }
}

/// The snapshot store, owned by the snapshot thread. Sendable without a lock for the same reason as `JournalBox`.
private final class SnapshotBox: @unchecked Sendable {
    var store: SnapshotStore
    init(_ store: SnapshotStore) { self.store = store }
}

/// Carries out the storage effects of one ``NodeCore``.
final class Storage {
    /// The result of one write.
    private enum WriteOutcome: Sendable {
        /// Written and synced.
        case done(needsMaintenance: Bool, after: TimeSpan)
        case full(String)
        case noDescriptors
        case failed(String)
    }

    private static let descriptorPause: TimeSpan = .milliseconds(100)

    private let loop: EventLoop
    private let writer: WorkerThread
    private let snapshotter: WorkerThread
    private let box: JournalBox
    private let snapshots: SnapshotBox
    private let promisePath: String
    private let lineagePath: String
    private let fencePath: String
    private var waiting: [PersistRequest] = []
    private var isWriting = false
    private var hasFailed = false
    private let retryTimer: LoopTimer
    private var changes: FIFO<(work: @Sendable () throws -> Void, done: NodeInput)> = FIFO()
    private let changeTimer: LoopTimer
    private(set) var isFull = false
    /// How long the disk took for each write of the journal, its sync included.
    private(set) var syncs = Histogram.ofRequests
    /// The size of all log entries that were written.
    private(set) var writtenBytes: UInt64 = 0
    /// Whether something is being written, or will be at the end of this turn of the loop.
    var isBusy: Bool { isWriting || !waiting.isEmpty }

    var onInput: ((NodeInput) -> Void)?
    var onLog: ((LogLevel, String) -> Void)?

    private static func remedies(for damaged: RecoveredJournal, in directory: DataDirectory) -> String {
        let data: String = "--data \(shellQuoted(directory.path))"
        let withoutBackup: String =
            damaged.log.last.index > 0
            ? "keep the entries up to \(damaged.log.last.index) with: coterie recover --force-new-cluster \(data)"
            : "start empty after: coterie reset --force \(data)"
        return "put intact files back, or restore a backup with: coterie snapshot restore FILE --force \(data); "
            + "or \(withoutBackup)"
    }

    /// Opens the journal and the newest snapshot. If the journal is damaged, the node recovers the lost entries from
    /// the other voters. Throws if the node must not start: damage without other voters, or files that belong to
    /// another node. `knowsPeers` decides whether there may be other voters if the damage hides the configuration.
    static func open(
        loop: EventLoop, directory: DataDirectory, cluster: String, knowsPeers: Bool
    ) throws(CoterieError) -> (storage: Storage, recovery: NodeRecovery, notes: [String]) {
        do {
            try Refounding.refuseUnfinished(in: directory.path)
            let lineage = try LineageFile.read(directory.path) ?? .original
            let disk = try PosixDisk(path: directory.journalPath, create: true)
            let snapshotDisk = try PosixDisk(path: directory.snapshotsPath, create: true)
            let clusterID = stableHash(cluster)
            let store = SnapshotStore(disk: snapshotDisk, cluster: clusterID)
            // If a process was killed between a rename and its sync, a power failure could still undo the rename. Sync
            // it now.
            try snapshotDisk.syncDirectory()
            let (newest, state, damaged) = try store.load()
            try store.clean(keep: 2, damaged: damaged)
            var notes = damaged.map { "snapshot \($0) does not check out and is not used" }
            let options = JournalOptions(identity: JournalIdentity(cluster: clusterID, node: directory.id))
            // The file `journal-made` shows that a journal once existed. If the file exists but the journal is gone,
            // this node may have voted before, so it must not start as a fresh node.
            let markPath = directory.path + "/journal-made"
            let mayBeFresh = access(markPath, F_OK) != 0
            func openJournal(salvage: Bool) throws(JournalError) -> (Journal, RecoveredJournal) {
                try Journal.open(
                    disk: disk, options: options, snapshot: newest?.metadata ?? .none, salvage: salvage,
                    mayBeFresh: mayBeFresh)
            }
            // A node that nobody can heal leaves its files alone, so that a missing one can still be put back.
            var (journal, recovered) = try openJournal(salvage: knowsPeers)
            if !knowsPeers, recovered.isDamaged, !recovered.configuration.voters.isEmpty {
                journal.close()
                (journal, recovered) = try openJournal(salvage: true)
            }
            switch recovered.outcome {
            case .fresh, .clean: break
            case .tornTail(let tail): notes.append("an unfinished write at the end of \(tail.segment) was removed")
            case .damaged(let places) where recovered.isSalvaged:
                let what = places.map(\.description).joined(separator: "; ")
                notes.append(
                    "the journal in \(directory.journalPath) is damaged: \(what); it heals from the other voters, and until then "
                        + "this node does not lead")
                if recovered.configuration.voters.isEmpty {
                    notes.append(
                        "the rest of the journal names no voters; if this node was the only one, it cannot heal: "
                            + "restore a backup with: coterie snapshot restore")
                }
            case .damaged(let places):
                journal.close()
                let what = places.map(\.description).joined(separator: "; ")
                throw CoterieError(
                    .failed,
                    "the journal in \(directory.journalPath) is damaged, and no other voter has what is lost: \(what)",
                    hint: Storage.remedies(for: recovered, in: directory))
            }
            if mayBeFresh { try writeFileDurably(markPath, [], mode: 0o600) }
            let promisePath = directory.path + "/promise"
            var promise: BootstrapPromise?
            if let bytes = try? readFile(promisePath, limit: 4_096) {
                do { promise = try BootstrapPromise(decoding: bytes) } catch {
                    throw CoterieError(.failed, "\(promisePath) is damaged", hint: NodeCore.resetHint)
                }
            }
            let isVirgin =
                newest == nil && recovered.log.entries.isEmpty && recovered.log.hardState.term == 0
                && recovered.log.base == .zero && recovered.log.recovery == nil
            let storage = try Storage(loop: loop, journal: journal, store: store, directory: directory.path)
            let recovery = NodeRecovery(
                log: recovered.log, isVirgin: isVirgin, promise: promise, state: newest == nil ? nil : state,
                lineage: lineage, fence: FenceFile.read(directory.path))
            return (storage, recovery, notes)
        } catch let error as CoterieError {
            throw error
        } catch {
            throw CoterieError(.failed, "cannot open the node's storage: \(error)")
        }
    }

    private init(loop: EventLoop, journal: Journal, store: SnapshotStore, directory: String) throws {
        self.loop = loop
        box = JournalBox(journal)
        snapshots = SnapshotBox(store)
        promisePath = directory + "/promise"
        lineagePath = LineageFile.path(in: directory)
        fencePath = FenceFile.path(in: directory)
        writer = try WorkerThread(loop: loop, name: "storage")
        snapshotter = try WorkerThread(loop: loop, name: "snapshots")
        retryTimer = LoopTimer(loop: loop)
        changeTimer = LoopTimer(loop: loop)
    }

    // MARK: - Journal

    /// Queues a write for the end of this turn of the loop. Messages gathered in this turn leave first, so that
    /// followers can write the same entries at the same time.
    func persist(_ request: PersistRequest) {
        waiting.append(request)
        guard !isWriting else { return }
        loop.beforeWaiting { [weak self] in self?.writeNext() }
    }

    private func writeNext() {
        guard !isWriting, !hasFailed, !waiting.isEmpty else { return }
        isWriting = true
        // Limits the batch; the rest goes with the next sync.
        var count = 0
        var bytes = 0
        // The format would allow 512 MiB, but no request is acknowledged before the whole batch is synced.
        while count < waiting.count, count == 0 || bytes < 4 << 20 {
            bytes += waiting[count].entries.reduce(0) { $0 + $1.cost }
            count += 1
        }
        let batch = Array(waiting[..<count])
        let box = self.box
        writer.submit {
            do throws(JournalError) {
                let began = EventLoop.clock()
                try box.journal.write(batch)
                return WriteOutcome.done(
                    needsMaintenance: box.journal.needsMaintenance, after: EventLoop.clock() - began)
            } catch {
                guard case .noSpace(let cause) = error else { return .failed("\(error)") }
                return cause.kind == .noDescriptors ? .noDescriptors : .full("\(error)")
            }
        } then: { [weak self] outcome in
            self?.wrote(count, bytes, lastTicket: batch[count - 1].ticket, outcome)
        }
    }

    private func wrote(_ count: Int, _ bytes: Int, lastTicket: UInt64, _ outcome: WriteOutcome) {
        isWriting = false
        switch outcome {
        case .done(let needsMaintenance, let time):
            syncs.add(time)
            writtenBytes += UInt64(bytes)
            waiting.removeFirst(count)
            if isFull {
                isFull = false
                onLog?(.info, "the disk has space again; writing resumes")
                onInput?(.diskFull(false))
            }
            onInput?(.persisted(ticket: lastTicket))
            if !waiting.isEmpty { writeNext() } else if needsMaintenance { maintain() }
        case .full(let why):
            if !isFull {
                onLog?(.error, "\(why): nothing is acknowledged until there is space")
                onInput?(.diskFull(true))
            }
            isFull = true
            retryTimer.start(after: .seconds(1)) { [weak self] in self?.writeNext() }
        case .noDescriptors: retryTimer.start(after: Storage.descriptorPause) { [weak self] in self?.writeNext() }
        case .failed(let why):
            hasFailed = true
            onInput?(.storageFailed(why))
        }
    }

    /// Prepares the next journal segment while there is nothing to write. Works in small steps, so that a new write
    /// need not wait long.
    private func maintain() {
        guard !isWriting, !hasFailed, waiting.isEmpty else { return }
        isWriting = true
        let box = self.box
        writer.submit { () -> Bool? in
            // A full disk is not a journal failure here: the next write will report it.
            do throws(JournalError) { return try box.journal.maintain() } catch { return nil }
        } then: { [weak self] more in
            guard let self else { return }
            self.isWriting = false
            if !self.waiting.isEmpty { self.writeNext() } else if more ?? false { self.maintain() }
        }
    }

    /// Writes the first entry of a new cluster.
    func found(_ request: PersistRequest) {
        change(then: .founded) { [box] in try box.journal.write([request]) }
    }

    func persistPromise(_ promise: BootstrapPromise?) {
        replace(promisePath, promise?.encoded, then: .promisePersisted)
    }

    func persistLineage(_ lineage: Lineage) {
        replace(lineagePath, LineageFile.encode(lineage), then: .lineagePersisted)
    }

    func persistFence(_ fence: HistoryFence) { replace(fencePath, FenceFile.encode(fence), then: .fencePersisted) }

    /// Replaces a small file, or deletes it if `bytes` is nil.
    private func replace(_ path: String, _ bytes: [UInt8]?, then done: NodeInput) {
        change(then: done) {
            if let bytes { try writeFileDurably(path, bytes, mode: 0o600) } else { try removeFileDurably(path) }
        }
    }

    /// Makes rare changes one after another. A change that fails for lack of descriptors is repeated, because the disk has
    /// not failed.
    private func change(then done: NodeInput, _ work: @escaping @Sendable () throws -> Void) {
        changes.append((work, done))
        if changes.count == 1 { makeNextChange() }
    }

    private func makeNextChange() {
        guard let (work, done) = changes.first else { return }
        writer.submit { () -> NodeInput? in
            do { try work() } catch {
                return DescriptorShortage.find(needing: 4) == nil
                    ? .storageFailed((error as? CoterieError)?.message ?? "\(error)") : nil
            }
            return done
        } then: { [weak self] input in
            guard let self else { return }
            guard let input else {
                return changeTimer.start(after: Storage.descriptorPause) { [weak self] in self?.makeNextChange() }
            }
            changes.popFirst()
            makeNextChange()
            onInput?(input)
        }
    }

    // MARK: - Snapshots

    func makeSnapshot(_ metadata: SnapshotMetadata, _ image: StateImage) {
        let box = snapshots
        snapshotter.submit { () -> String? in
            do throws(JournalError) {
                var writer = try box.store.begin(metadata)
                try image.encode { (piece: [UInt8]) throws(JournalError) in try writer.append(piece) }
                _ = try writer.finish()
                try box.store.clean(keep: 2)
                return nil
            } catch {
                return "\(error)"
            }
        } then: { [weak self] failure in
            if let failure { self?.onLog?(.error, "no snapshot: \(failure)") }
            self?.onInput?(failure == nil ? .snapshotStored(metadata) : .snapshotFailed)
        }
    }

    /// Reads the next piece of the snapshot; nil if the snapshot was deleted meanwhile.
    func readSnapshot(_ send: SnapshotSend, then: @escaping (InstallSnapshot?) -> Void) {
        let box = snapshots
        snapshotter.submit { () -> InstallSnapshot? in
            guard let stored = try? box.store.newest().snapshot, stored.metadata == send.metadata,
                let data = try? box.store.readImage(stored, at: send.offset, count: InstallSnapshot.chunkBytes),
                !data.isEmpty
            else { return nil }
            return InstallSnapshot(
                term: send.term, metadata: send.metadata, totalBytes: stored.imageBytes, checksum: stored.checksum,
                offset: send.offset, data: data)
        } then: {
            then($0)
        }
    }

    func storeChunk(_ chunk: InstallSnapshot, highestLevel: Int) {
        let box = snapshots
        let position = chunk.metadata.position
        snapshotter.submit { () -> NodeInput in
            guard let next = try? box.store.receive(chunk) else { return .snapshotRejected(snapshot: position) }
            guard chunk.isLast else { return .snapshotChunkStored(snapshot: position, nextOffset: next) }
            var bytes: [UInt8] = []
            guard let stored = try? box.store.finishReceiving(),
                let whole = try? box.store.readData(stored, { bytes += $0 }), whole
            else {
                return .snapshotRejected(snapshot: position)
            }
            return .snapshotInstalled(
                stored.metadata, state: ReceivedState(decoding: bytes, highestLevel: highestLevel))
        } then: { [weak self] input in
            self?.onInput?(input)
        }
    }

    /// Finishes pending writes, then closes.
    func close() {
        onInput = nil
        // Include what was queued in this turn of the loop.
        writeNext()
        retryTimer.close()
        changeTimer.close()
        writer.stop()
        snapshotter.stop()
        box.journal.close()
    }
}
