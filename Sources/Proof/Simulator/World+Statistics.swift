// Counters of the events in a simulation run.
import Model

extension World {
    /// How much a run did. Tests check these counters, because a simulation in which nothing happens also breaks no
    /// rule.
    public struct Statistics: Sendable {
        public var crashes = 0
        public var leaders = 0
        public var snapshotsInstalled = 0
        public var answers = 0
        public var localAnswers = 0
        public var unknownOutcomes = 0
        public var reads = 0
        public var committed: UInt64 = 0
        /// Commits that a follower knew before its leader did.
        public var earlyCommits = 0
        public var jobs = 0
        public var reservations = 0
        public var grants = 0
        public var revocations = 0
        public var podsBound = 0
        public var podsUpdated: Int = 0
        public var digestsCompared = 0
        public var replays = 0
        public var losses = 0
        /// `damages` counts the times that a disk was damaged. `recoveries` counts the node starts that had lost data
        /// to recover, and `wipes` the nodes that lost all their data.
        public var damages = 0
        public var recoveries = 0
        /// Starts of nodes that found the last batch of the log half written.
        public var tornTails = 0
        public var wipes = 0
        /// Nodes that were started with a fence: a marker that their log conflicts with the cluster's, so that they
        /// must stay silent.
        public var fences = 0
        /// The number of upgrades of nodes, of returns to the previous release, and of nodes that were refused because
        /// they ran the previous release.
        public var upgrades = 0
        public var returns = 0
        public var refusedReleases = 0
        /// Copies of nodes that were started beside their originals.
        public var copies = 0
        /// Datagrams that were reflected back to their sender.
        public var reflections = 0
        /// Puts that were refused because the queues were full.
        public var refusedPuts = 0
        /// For scatter jobs, in this order: shard results that were committed, running shards that a root took over
        /// from an earlier root, and retries of jobs.
        public var committedShards = 0
        public var adoptedShards = 0
        public var retriedGathers = 0
        /// Recalls (requests from a root that a leaf give back the shards that it has not started), and shards that
        /// leaves gave back.
        public var recalls: Int = 0
        public var returnedShards: Int = 0
        /// Requests of leaves for a slot (a core to run a shard on) that had to wait, and leaves that were told to exit
        /// because another pod needed their resources.
        public var slotWaits: Int = 0
        public var dismissedLeaves: Int = 0
        /// Leaves that lost contact with their root while the root kept their shard assigned to them.
        public var silentLeaves: Int = 0
        /// Leaves that ended themselves because their lease ran out while they ran a shard. Only jobs in a shared
        /// directory (`here`) have such leases.
        public var fencedLeaves: Int = 0
        public var frozenProcesses: Int = 0
        public var emptiedNodes: Int = 0
        public var unfitNodes: Int = 0
        /// Nodes that the cluster gave up for a lasting fault.
        public var givenUpNodes: Int = 0
        /// Long processes that have outlasted a passing fault, counted once for each fault.
        public var survivingProcesses: Int = 0
        /// Writes of job data that had to wait because a node's storage budget was used up.
        public var refusedWrites: Int = 0
        /// Times that a new root took over a job from an earlier root, and commits of deposed roots that were refused.
        public var replacedRoots = 0
        public var fencedCommits = 0
        /// In this order: nodes that lost all their job data, files of job data that a node fetched again, files that
        /// were copied to another node, and requests to free disk space by deleting job data.
        public var lostStores = 0
        public var restoredCopies = 0
        public var movedCopies = 0
        public var reclaims = 0
        public var givenUpCopies: Int = 0
        public var removedIntermediates: Int = 0
        /// In this order: shards whose results came from the cache, shards of jobs with `refresh`, source jobs from
        /// which a root began to read, and deleted source jobs that were kept because another job needed them.
        public var reusedShards: Int = 0
        public var refreshedShards: Int = 0
        public var chainedRoots: Int = 0
        public var keptSources: Int = 0
        public var borrowedBlobs: Int = 0
        /// Checkpoints that were committed, reports of them that were refused, and attempts that began from one.
        public var storedCheckpoints: Int = 0
        public var refusedCheckpoints: Int = 0
        public var restoredCheckpoints: Int = 0
        public var suspensions = 0
        public var clockJumps = 0
        public var wallClockSteps = 0
        /// False statements that were gossiped.
        public var lies = 0
        /// Client operations that the linearizability checker judged, and the objects (jobs and leases) to which they
        /// belong.
        public var historyOperations = 0
        public var historyObjects = 0
        /// Objects whose check was given up because it took too many steps.
        public var undecidedObjects = 0
        public var simulated = TimeSpan.zero
        /// Time from the last fault to the end of the run.
        public var healing = TimeSpan.zero

        public init() {}

        public static func += (a: inout Self, b: Self) {
            a.crashes += b.crashes
            a.leaders += b.leaders
            a.snapshotsInstalled += b.snapshotsInstalled
            a.answers += b.answers
            a.localAnswers += b.localAnswers
            a.unknownOutcomes += b.unknownOutcomes
            a.reads += b.reads
            a.committed += b.committed
            a.earlyCommits += b.earlyCommits
            a.jobs += b.jobs
            a.reservations += b.reservations
            a.grants += b.grants
            a.revocations += b.revocations
            a.podsBound += b.podsBound
            a.podsUpdated += b.podsUpdated
            a.digestsCompared += b.digestsCompared
            a.replays += b.replays
            a.losses += b.losses
            a.damages += b.damages
            a.recoveries += b.recoveries
            a.tornTails += b.tornTails
            a.wipes += b.wipes
            a.fences += b.fences
            a.upgrades += b.upgrades
            a.returns += b.returns
            a.refusedReleases += b.refusedReleases
            a.copies += b.copies
            a.reflections += b.reflections
            a.refusedPuts += b.refusedPuts
            a.committedShards += b.committedShards
            a.adoptedShards += b.adoptedShards
            a.retriedGathers += b.retriedGathers
            a.recalls += b.recalls
            a.returnedShards += b.returnedShards
            a.slotWaits += b.slotWaits
            a.dismissedLeaves += b.dismissedLeaves
            a.silentLeaves += b.silentLeaves
            a.fencedLeaves += b.fencedLeaves
            a.frozenProcesses += b.frozenProcesses
            a.emptiedNodes += b.emptiedNodes
            a.unfitNodes += b.unfitNodes
            a.givenUpNodes += b.givenUpNodes
            a.survivingProcesses += b.survivingProcesses
            a.refusedWrites += b.refusedWrites
            a.replacedRoots += b.replacedRoots
            a.fencedCommits += b.fencedCommits
            a.lostStores += b.lostStores
            a.restoredCopies += b.restoredCopies
            a.movedCopies += b.movedCopies
            a.reclaims += b.reclaims
            a.givenUpCopies += b.givenUpCopies
            a.removedIntermediates += b.removedIntermediates
            a.reusedShards += b.reusedShards
            a.refreshedShards += b.refreshedShards
            a.chainedRoots += b.chainedRoots
            a.keptSources += b.keptSources
            a.borrowedBlobs += b.borrowedBlobs
            a.storedCheckpoints += b.storedCheckpoints
            a.refusedCheckpoints += b.refusedCheckpoints
            a.restoredCheckpoints += b.restoredCheckpoints
            a.suspensions += b.suspensions
            a.clockJumps += b.clockJumps
            a.wallClockSteps += b.wallClockSteps
            a.lies += b.lies
            a.simulated = a.simulated + b.simulated
            a.historyOperations += b.historyOperations
            a.historyObjects += b.historyObjects
            a.undecidedObjects += b.undecidedObjects
            a.healing = max(a.healing, b.healing)
        }
    }
}
