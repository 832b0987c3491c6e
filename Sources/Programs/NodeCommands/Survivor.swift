// The data that can still be read from a stopped node's disk, damaged or not.
import Consensus
import Journal
import Model
import NodeCore
import NodeFiles
import Wire

struct Survivor {
    let cluster: UInt64
    let hardState: HardState
    /// The voters and learners at the end of the log.
    let configuration: RaftConfiguration
    /// Descriptions of the damage, for people.
    let damage: [String]
    let last: LogPosition
    /// Computes the state after the last entry, which takes much longer than reading the log.
    let replay: () throws -> SavedState

    /// The caller must hold the directory's lock.
    init(_ directory: some DataPaths, of node: NodeID, cluster name: String? = nil) throws {
        let disk = try PosixDisk(path: directory.journalPath, create: false)
        let named = name.map { JournalIdentity(cluster: stableHash($0), node: node) }
        guard let identity = try named ?? Journal.identity(disk: disk) else {
            throw CoterieError(
                .failed, "the journal in \(directory.path) does not tell to which cluster it belongs",
                hint: "name it with --cluster")
        }
        cluster = identity.cluster
        let store = SnapshotStore(
            disk: try PosixDisk(path: directory.snapshotsPath, create: true), cluster: identity.cluster)
        let (newest, damaged) = try store.newest()
        var damage: [String] = damaged.map { "snapshot \($0) does not check out and is not used" }
        let recovered: RecoveredJournal
        do throws(JournalError) {
            recovered = try Journal.read(
                disk: disk, identity: JournalIdentity(cluster: identity.cluster, node: node),
                snapshot: newest?.metadata ?? .none)
        } catch {
            throw CoterieError(.failed, "the journal in \(directory.path) cannot be read: \(error)")
        }
        if case .damaged(let places) = recovered.outcome { damage += places.map(\.description) }
        let log = recovered.log
        let newestConfiguration: RaftConfiguration? = log.entries.last { $0.kind == .configuration }
            .flatMap { try? RaftConfiguration(decoding: $0.payload) }
        configuration = newestConfiguration ?? log.snapshot.configuration
        (self.damage, last, hardState) = (damage, log.last, log.hardState)
        replay = {
            var image = SavedState()
            if let newest {
                var bytes: [UInt8] = []
                guard try store.readData(newest, { bytes += $0 }) else {
                    throw CoterieError(.failed, "the snapshot \(newest.name) changed while it was read")
                }
                image = try SavedState(decoding: bytes)
            }
            for entry in log.entries where entry.index > log.snapshot.index {
                guard image.apply(entry) != nil, image.level <= FeatureLevel.highest else {
                    throw CoterieError(
                        .failed, "entry \(entry.index) of the log was written by a newer release",
                        hint: "recover with the release that this node ran last")
                }
            }
            return image
        }
    }
}
