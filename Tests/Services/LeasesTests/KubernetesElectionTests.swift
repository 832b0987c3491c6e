// Elections that a Lease of Kubernetes decides: several candidates, an API server that loses and delays requests and answers, and clocks that
// disagree.
import Model
import TestSettings
import Testing
import Wire

@testable import Leases

/// A Lease as an API server keeps it.
private struct Server {
    var record: KubernetesElection.Record?
    var version = 0

    mutating func handle(_ request: KubernetesElection.Request) -> KubernetesElection.Answer {
        switch request {
        case .read: break
        case .create(let new):
            guard record == nil else { return .conflict }
            record = new
            version += 1
        case .write(let new, let seen):
            guard record != nil else { return .absent }
            guard seen == "\(version)" else { return .conflict }
            record = new
            version += 1
        }
        return record.map { .lease($0, version: "\(version)") } ?? .absent
    }
}

/// Runs candidates on virtual time.
private struct World {
    struct Candidate {
        var election: KubernetesElection
        /// Its monotonic clock began earlier than the world's, and its time of day is wrong by as much.
        var skew: TimeSpan
        /// The request under way, when it reaches the server and when the answer arrives. Nil for never.
        var flight:
            (
                request: KubernetesElection.Request, arrives: MonotonicTime?,
                answer: (KubernetesElection.Answer, at: MonotonicTime)?
            )?
        var timeout = MonotonicTime.distantFuture
        var isFrozen = false

        func clock(_ now: MonotonicTime) -> MonotonicTime { now + skew }
        func leads(_ now: MonotonicTime) -> KubernetesElection.View? {
            election.view(now: clock(now)).flatMap { $0.isSelf ? $0 : nil }
        }
    }

    static let ttl = TimeSpan.seconds(5)
    static let step = TimeSpan.milliseconds(10)
    var server = Server()
    var now = MonotonicTime.zero
    var candidates: [Candidate]
    var generator: SeededGenerator
    /// The share of requests and of answers that are lost.
    var loss = 0.0
    var delay = 30

    init(_ count: Int, seed: UInt64) {
        generator = SeededGenerator(seed: seed)
        candidates = []
        for number in 0..<count { join("pod-\(number)_u") }
    }

    mutating func join(_ identity: String) {
        let skew = TimeSpan.seconds(Int64.random(in: 0...100_000, using: &generator))
        candidates.append(
            Candidate(election: KubernetesElection(identity: identity, ttl: World.ttl, now: now + skew), skew: skew))
    }

    private mutating func later() -> MonotonicTime? {
        guard Double.random(in: 0..<1, using: &generator) >= loss else { return nil }
        return now + .milliseconds(Int64.random(in: 1...Int64(delay), using: &generator))
    }

    mutating func tick() {
        now = now + World.step
        for i in candidates.indices {
            if let flight = candidates[i].flight, let arrives = flight.arrives, arrives <= now {
                let answer = server.handle(flight.request)
                candidates[i].flight?.arrives = nil
                let at = later()
                candidates[i].flight?.answer = at.map { (answer, $0) }
            }
            guard !candidates[i].isFrozen else { continue }
            let clock = candidates[i].clock(now)
            let random = Double.random(in: 0...1, using: &generator)
            if let (answer, at) = candidates[i].flight?.answer, at <= now {
                candidates[i].flight = nil
                candidates[i].election.answered(answer, now: clock, random: random)
            } else if candidates[i].flight != nil, now >= candidates[i].timeout {
                // The request may still reach the server, and take effect, after its sender has given it up.
                if let flight = candidates[i].flight, let arrives = flight.arrives, arrives <= now + .seconds(1) {
                    _ = server.handle(flight.request)
                }
                candidates[i].flight = nil
                candidates[i].election.answered(.failed, now: clock, random: random)
            }
            if candidates[i].flight == nil,
                let request = candidates[i].election.act(now: clock, clock: clock.nanoseconds / 1_000)
            {
                let arrives = later()
                candidates[i].flight = (request, arrives, nil)
                candidates[i].timeout = now + World.ttl / 4
            }
        }
    }

    mutating func run(_ span: TimeSpan, _ check: (World) -> Void = { _ in }) {
        let end = now + span
        while now < end {
            tick()
            check(self)
        }
    }

    var leaders: [KubernetesElection.View] { candidates.compactMap { $0.leads(now) } }
}

@Suite("Elections in a Lease of Kubernetes") struct KubernetesElectionTests {
    @Test(arguments: [false, true]) func aDeletedLeaseGivesOneLeaderWithAHigherToken(isAppliedAgain: Bool) {
        for seed in UInt64(1)...20 {
            var world = World(3, seed: seed)
            world.server.record = KubernetesElection.Record()
            world.server.record?.transitions = 3
            world.run(.seconds(3) + .milliseconds(Int64(seed) * 90))
            #expect(world.leaders.map(\.token) == [4])
            world.server.record = isAppliedAgain ? KubernetesElection.Record() : nil
            world.server.version += 1
            var overlaps = 0
            world.run(.seconds(9)) { overlaps += $0.leaders.count > 1 ? 1 : 0 }
            #expect(overlaps == 0 && world.leaders.map(\.token) == [5], "seed \(seed)")
        }
    }

    @Test func oneOfThreeLeadsAndTheOthersKnowWho() {
        var world = World(3, seed: 1)
        world.run(.seconds(3))
        #expect(world.leaders.count == 1)
        #expect(world.leaders.first?.token == 1)
        let holders = Set(world.candidates.map { $0.election.view(now: $0.clock(world.now))?.holder })
        #expect(holders == [world.server.record?.holder])
        // The leader stays, and renews.
        let renewed = world.server.record?.renewed
        world.run(.seconds(60))
        #expect(world.leaders.first?.token == 1)
        #expect(world.server.record?.renewed != renewed)
    }

    @Test func theLeaseOfADeadHolderPassesOnWithinItsTTLAndALittle() {
        var slowest = TimeSpan.zero
        for seed in 0..<50 as Range<UInt64> {
            var world = World(3, seed: seed)
            world.run(.seconds(5) + .milliseconds(Int64(seed) * 37))
            guard let holder = world.candidates.firstIndex(where: { $0.leads(world.now) != nil }) else {
                Issue.record("nobody leads")
                continue
            }
            world.candidates.remove(at: holder)
            let died = world.now
            while world.leaders.isEmpty, world.now < died + .seconds(20) { world.tick() }
            #expect(world.leaders.first?.token == 2)
            slowest = max(slowest, world.now - died)
        }
        #expect(slowest < .milliseconds(6_700))
    }

    @Test func aReleasedLeaseIsTakenSoon() {
        var world = World(3, seed: 5)
        world.run(.seconds(5))
        let holder = world.candidates.firstIndex { $0.leads(world.now) != nil } ?? 0
        world.candidates[holder].election.leave(now: world.candidates[holder].clock(world.now))
        #expect(world.leaders.isEmpty)
        let left = world.now
        while world.leaders.isEmpty { world.tick() }
        #expect(world.now - left < .seconds(2))
        #expect(world.leaders.first?.token == 2)
        world.run(.seconds(1))
        #expect(world.candidates[holder].election.hasLeft)
    }

    @Test func whoResignsLetsOthersLead() {
        var world = World(2, seed: 6)
        world.run(.seconds(5))
        let holder = world.candidates.firstIndex { $0.leads(world.now) != nil } ?? 0
        world.candidates[holder].election.resign(now: world.candidates[holder].clock(world.now))
        world.run(.seconds(10)) { #expect($0.candidates[holder].leads($0.now) == nil) }
        #expect(world.leaders.first?.token == 2)
    }

    @Test func aHolderThatWasFrozenIsInDoubtBeforeAnotherLeads() {
        var world = World(2, seed: 7)
        world.run(.seconds(5))
        let holder = world.candidates.firstIndex { $0.leads(world.now) != nil } ?? 0
        world.candidates[holder].isFrozen = true
        world.run(.seconds(20)) { #expect($0.leaders.count <= 1) }
        world.candidates[holder].isFrozen = false
        world.run(.seconds(10)) { #expect($0.leaders.count <= 1) }
        #expect(world.leaders.first?.token == 2)
    }

    /// A container that was started again has the identity of its pod, and leads on. Another pod of the same name waits.
    @Test func onlyTheSamePodLeadsOn() {
        var world = World(1, seed: 8)
        world.run(.seconds(3))
        world.candidates = []
        world.join("pod-0_u")
        world.run(.seconds(1))
        #expect(world.leaders.first?.token == 1)
        world.candidates = []
        world.join("pod-0_another")
        world.run(.seconds(4)) { #expect($0.leaders.isEmpty) }
        world.run(.seconds(3))
        #expect(world.leaders.first?.token == 2)
    }

    @Test(arguments: seeds(6, bulk: 40))
    func neverTwoLeadersAndTokensOnlyGrow(seed: UInt64) {
        var world = World(4, seed: seed)
        world.loss = 0.2
        world.delay = seed % 2 == 0 ? 50 : 1_500
        var last: UInt64 = 0
        var terms = 0
        for round in 0..<15 {
            world.run(.seconds(7)) { world in
                let leaders = world.leaders
                #expect(leaders.count <= 1, "two leaders at \(world.now), seed \(seed)")
                guard let token = leaders.first?.token, token != last else { return }
                #expect(token > last, "the token fell from \(last) to \(token), seed \(seed)")
                last = token
                terms += 1
            }
            let chosen = round % world.candidates.count
            world.candidates[chosen].isFrozen.toggle()
        }
        // With delays beyond the time that a request has, there may be no leader at all.
        #expect(terms > 0 || world.delay > 1_000)
    }

    @Test func documentsHaveTheFieldsOfALease() throws {
        let text =
            #"{"holderIdentity":"a_1","leaseDurationSeconds":5,"acquireTime":"2026-01-02T03:04:05.000006Z","leaseTransitions":3}"#
        let record = KubernetesElection.Record(specification: try JSONValue(parsing: text))
        #expect(record.holder == "a_1")
        #expect(record.seconds == 5)
        #expect(record.transitions == 3)
        #expect(
            record.specification.text()
                == #"{"holderIdentity":"a_1","leaseDurationSeconds":5,"leaseTransitions":3,"acquireTime":"2026-01-02T03:04:05.000006Z"}"#
        )
        #expect(KubernetesElection.Record(specification: nil) == KubernetesElection.Record())
        #expect(KubernetesElection.text(microseconds: 1_767_323_045_000_006) == "2026-01-02T03:04:05.000006Z")
    }
}
