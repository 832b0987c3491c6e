// What a node under pressure moves, gives up and releases.
import Model
import Testing
import Wire

@testable import ScatterJobs

private func room(used: Int, headroom: Int = 1 << 40) -> StoreRoom {
    StoreRoom(budget: 16_000, used: used, byOwner: ["": used], headroom: headroom)
}

extension Jobs {
    fileprivate mutating func finish(_ id: String, _ state: GatherState = .succeeded) {
        now += 1
        if let source = self[id].chain.input { refer(id, to: self[source.id].outputBlobs) } else { send(id, .claim) }
        commit(id, done: [0])
        #expect(send(id, .finish(epoch: self[id].epoch, JobEnd(state))) == .done)
    }

    fileprivate mutating func read(_ id: String) {
        now += 1
        send(id, .deliver(position: 1, isWhole: true, run: 0))
    }

    /// Carries out one plan of node 1.
    fileprivate mutating func evict(_ bytes: Int = 100, upTo tier: DataTier, roomy: [UInt64] = []) {
        let rooms = Dictionary(
            uniqueKeysWithValues: [2, 3].map { (node($0), room(used: roomy.contains($0) ? 0 : 9_000)) })
        let plan = EvictionPlan(
            for: RoomNeed(bytes: bytes, owner: nil, percent: 50, tier: tier), on: node(1), jobs: machine, rooms: rooms)
        let moves = plan.handovers.map {
            ScatterJobCommand($0.job.id, key: $0.job.key, .handOver($0.blobs, from: node(1)))
        }
        for command in moves + plan.releases {
            #expect((try? ScatterJobCommand(encoded: command.encoded)) == command)
            #expect(send(command.id, command.action) == .done)
        }
    }

    fileprivate var removed: [String] { machine.jobs.filter(\.hasReleasedResults).map(\.id) }

    fileprivate mutating func evictAll() -> [String] {
        for _ in 0..<20 { evict(upTo: .keptResult) }
        return removed
    }
}

@Suite struct EvictionTests {
    private func finished(_ ids: String...) -> Jobs {
        var jobs = Jobs(holders: [node(1), node(2)])
        for id in ids {
            jobs.submit(id) { if id == "kept" { $0.keep = .seconds(9_999) } }
            jobs.finish(id)
            if id != "unread" { jobs.read(id) }
        }
        return jobs
    }

    @Test func copiesMoveAndGoOnlyOnceOthersHaveThem() {
        var jobs = finished("read", "unread")
        jobs.evict(200, upTo: .keptResult, roomy: [2, 3])
        #expect(jobs.machine.jobs.flatMap(\.blobs).map(\.holders) == [[node(3), node(2)], [node(3), node(2)]])

        let job = jobs["unread"]
        func confirmations(isOld: Bool, living: [UInt64]) -> [Int] {
            let plan = ContentPlan(
                node: node(1), jobs: jobs.machine,
                stored: [job.key: [job.blobs[0].digest.digits: .init(size: 100, isOld: isOld)]],
                known: [], living: Set(living.map(node)), members: 3)
            #expect(plan.removals.isEmpty && plan.unsettled == [job.key])
            return plan.surpluses.map(\.needed)
        }
        #expect(confirmations(isOld: true, living: [1, 2, 3]) == [2])
        #expect(confirmations(isOld: false, living: [1, 2, 3]).isEmpty)
        #expect(confirmations(isOld: true, living: [1, 2]).isEmpty)
    }

    @Test func onlyRemovableResultsLoseACopy() {
        var jobs = finished("read", "unread")
        jobs.evict(200, upTo: .spent, roomy: [2])
        #expect(jobs["read"].blobs[0].holders.count == 2)
        jobs.evict(200, upTo: .keptResult, roomy: [2])
        #expect(jobs["read"].blobs[0].holders == [node(2)] && jobs["read"].retention.lacksCopies)
        var blob = jobs["unread"].blobs[0]
        blob.holders = [node(2)]
        #expect(jobs.send("unread", .handOver([blob], from: node(1))) == .unchanged)
        #expect(jobs.send("unread", .release(withResults: true)) == .unchanged)
    }

    @Test func theLeastRecentlyUsedGoFirstAndKeptOnesLast() {
        var jobs = finished("kept", "unread", "old", "new")
        jobs.read("old")
        jobs.evict(upTo: .spent)
        #expect(jobs.removed.isEmpty)
        jobs.evict(upTo: .keptResult)
        #expect(jobs.removed == ["new"])
        jobs.evict(upTo: .keptResult)
        jobs.evict(upTo: .result)
        jobs.evict(101, upTo: .keptResult)
        #expect(jobs.removed == ["old", "new"])
        #expect(jobs.evictAll() == ["kept", "old", "new"])
        #expect(jobs.machine.jobs.map(\.storedBytes) == [0, 100, 0, 0])
    }

    @Test func aResultThatItsOwnerHasNotReadOutlastsNewerOnes() {
        var jobs = finished("unread")
        jobs.send("unread", .skim(position: 1, run: 0))
        jobs.submit("read") { _ in }
        jobs.finish("read")
        jobs.read("read")
        jobs.evict(upTo: .keptResult)
        jobs.evict(upTo: .result)
        #expect(jobs.removed == ["read"])
        #expect(jobs.evictAll() == ["unread", "read"])
    }

    @Test func usedUpIntermediateResultsGoBeforeOlderOnes() {
        var jobs = finished("scores")
        jobs.submit("stage") { $0.intermediate = true }
        jobs.finish("stage")
        jobs.read("stage")
        jobs.evict(upTo: .keptResult)
        #expect(jobs.removed == ["stage"])
    }

    @Test func resultsStayUntilASilentPeerIsGivenUp() {
        var view = StoreView()
        (view.jobs, view.peers, view.isCurrent) = (finished("read", "unread").machine, [node(2): true], true)
        var store = StoreMachine(node: node(1), name: "n", now: .zero)
        func released(after seconds: Int64) -> [String] {
            var now = MonotonicTime.zero + .seconds(seconds)
            store.follow(view, now: now)
            _ = store.refused.note(.init(key: 0, owner: "", size: 100, percent: 60), of: nil, now: now)
            _ = store.plan(room: room(used: 9_000), touched: [], now: now) { _ in [:] }
            let hasBegun = store.beginRound(now: now)
            #expect(hasBegun)
            var ids: [String] = []
            while let step = store.nextStep(room: room(used: 9_000), now: now) {
                if case .wait(let end) = step { now = end }
                if case .send(let commands) = step { ids += commands.map(\.id) }
                store.checkInvariants()
            }
            return ids
        }
        #expect([0, 19, 21].map(released) == [[], [], ["read"]])
    }

    @Test func onlyAWriteThatCanFitCostsResults() throws {
        func tiers(_ room: StoreRoom, _ sizes: Int...) -> [DataTier] {
            room.needs(for: sizes.map { .init(key: 0, owner: "", size: $0, percent: 60) }, of: ScatterJobMachine()).map(
                \.tier)
        }
        #expect(tiers(room(used: 1_000), 100).isEmpty)
        #expect(tiers(room(used: 14_000)) == [.spent])
        #expect(tiers(room(used: 14_000), 0) == [.spent, .spent])
        #expect(tiers(room(used: 14_000), 100) == [.spent, .result, .keptResult])
        let full = room(used: 1_000, headroom: -5)
        #expect(tiers(full, 100) == [.spent])
        #expect(try StoreRoom(encoded: full.encoded) == full)
    }

    @Test(arguments: [GatherState.succeeded, .partial])
    func intermediateResultsWaitForAllBranchesAndAFinalStage(end: GatherState) {
        var jobs = Jobs()
        jobs.submit("first") { $0.intermediate = true }
        jobs.finish("first")
        jobs.submit("left", each: ["first"], intermediate: true)
        jobs.finish("left")
        #expect(jobs.evictAll().isEmpty)
        jobs.submit("right", each: ["first"])
        jobs.submit("last", each: ["left"])
        jobs.finish("last")
        #expect(jobs.evictAll() == ["left"])
        jobs.finish("right", end)
        #expect(jobs.evictAll() == (end == .succeeded ? ["first", "left"] : ["left"]))
    }

    @Test func aRunningIntermediateStageKeepsWhatWasRead() {
        var jobs = Jobs()
        jobs.submit("j", shards: 2) { $0.intermediate = true }
        jobs.send("j", .claim)
        jobs.commit("j", done: [0])
        #expect(jobs.machine.remediesForLackOfRoom(of: jobs["j"].key).isEmpty)
        jobs.read("j")
        let write = RoomPlan.RefusedWrite(key: jobs["j"].key, shortage: 1, isNext: true)
        #expect(RoomPlan(node: node(1), jobs: jobs.machine, refused: [write]).streams.isEmpty)
    }

    @Test func theAdviceNamesEveryJobThatKeepsTheData() {
        var jobs = Jobs()
        jobs.submit("first")
        jobs.finish("first")
        jobs.submit("failed", each: ["first"])
        jobs.refer("failed", to: jobs["first"].outputBlobs)
        jobs.submit("cancelled", each: ["first"])
        jobs.order(.cancelGather(id: "cancelled"))
        jobs.submit("new")
        func advised() -> Set<Substring> {
            let advice = jobs.machine.remediesForLackOfRoom(of: jobs["new"].key).joined(separator: ", or ")
            return Set(ScatterJobMachine.advisedDeletion(in: advice).split(separator: " "))
        }
        #expect(advised().isEmpty)
        jobs.send("failed", .finish(epoch: 1, JobEnd(.failed)))
        #expect(advised() == ["first", "failed", "cancelled"])
        jobs.order(.forgetGather(id: "first"))
        #expect(advised() == ["failed", "cancelled"])
    }

    @Test func theOptionIsNoPartOfTheCacheKeyAndHiddenFromOlderClients() throws {
        var jobs = Jobs()
        jobs.submit("a") { $0.cache = true }
        jobs.submit("b") { ($0.cache, $0.intermediate) = (true, true) }
        #expect(jobs.machine.cachePeers(of: jobs["b"], context: nil).map(\.id) == ["a"])
        let document = ScatterJobUpdate(of: jobs["b"], segments: 0, batches: 0, now: 0).document
        let bytes = try #require(Base64.decode(document["update"]?.stringValue ?? ""))
        #expect(try ScatterJobUpdate(encoded: bytes).job.pipelineFields == .absent)
        #expect(ScatterJobUpdate(document: document)?.job.spec.intermediate == true)
    }
}
