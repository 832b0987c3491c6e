import Model
import Testing

@testable import SSHHosts

/// Hosts behind one address, and a server with the rule of `ufw limit`. Times are in ticks of 200 ms.
private struct Office {
    enum Outage { case sshdAway, linkCut, keyRefused }

    private struct Host {
        var plan: TunnelPlan
        /// How far its clock is ahead, and when it notices the end of its session.
        let skew: Int64
        let end: Int
        var returned: Int?
        /// An attempt without an answer, which sends a packet each second.
        var attempt: (endpoint: Int, start: Int)?
    }

    var isLimited = true
    /// The ticks at which the owner connects.
    var owner: [Int] = []
    private(set) var rejections: [Int] = []
    private(set) var refusals: [Int] = []
    /// The cluster's packets that the rule has seen.
    private(set) var arrivals: [Int] = []
    private var stamps: [Int] = []
    private var hosts: [Host] = []
    private var generator: SeededGenerator
    private let epoch: Int64

    init(hosts count: Int, admitsBursts: Bool = false, seed: UInt64) {
        generator = SeededGenerator(seed: seed)
        epoch = .random(in: 1_000_000...100_000_000, using: &generator)
        for index in 0..<count {
            var plan = TunnelPlan(seed: generator.next())
            plan.share = LoginLimit.Share(index: index, count: count, admitsBursts: admitsBursts)
            plan.loggedIn(at: 0, now: .zero)
            hosts.append(
                Host(
                    plan: plan, skew: .random(in: -500...500, using: &generator),
                    end: .random(in: 1...5, using: &generator)))
            hosts[index].plan.follow(isOpen: true, now: .zero)
        }
    }

    /// A rejected packet is noted twice.
    private mutating func admits(at tick: Int) -> Bool {
        stamps = stamps.filter { tick - $0 <= 150 } + [tick]
        guard isLimited, stamps.count >= 6 else { return true }
        stamps.append(tick)
        rejections.append(tick)
        return false
    }

    /// Returns the seconds after which all hosts have a session again, if they do within `limit` seconds.
    mutating func run(_ outage: Outage, seconds: Int, limit: Int = 1_500) -> Int? {
        for tick in 0..<(limit * 5) {
            if owner.contains(tick) { _ = admits(at: tick) }
            for index in hosts.indices where hosts[index].returned == nil && tick >= hosts[index].end {
                step(index, tick: tick, outage: tick < seconds * 5 ? outage : nil)
            }
            if hosts.allSatisfy({ $0.returned != nil }) { return tick / 5 }
        }
        return nil
    }

    private mutating func step(_ index: Int, tick: Int, outage: Outage?) {
        let now = MonotonicTime.zero + .seconds(1_000) + .milliseconds(Int64(tick) * 200)
        hosts[index].plan.follow(isOpen: false, now: now)
        if hosts[index].attempt == nil {
            let clock = TimeSpan.milliseconds(epoch + Int64(tick) * 200 + hosts[index].skew)
            // An address and a name of the same sshd.
            hosts[index].attempt = hosts[index].plan.takeLogin(among: 2, now: now, clock: clock).map { ($0, tick) }
        }
        guard let (endpoint, start) = hosts[index].attempt, (tick - start) % 5 == 0 else { return }
        var failure: TunnelPlan.Failure.Kind?
        if tick - start >= 25 {
            failure = .unreachable
        } else if outage == .linkCut {
            return
        } else {
            arrivals.append(tick)
            if !admits(at: tick) {
                // The server limits its error messages too.
                if Bool.random(using: &generator) { return }
                failure = .rejected
            } else if outage != nil {
                failure = outage == .sshdAway ? .rejected : .denied
            }
        }
        hosts[index].attempt = nil
        guard let failure else { return hosts[index].returned = tick }
        if failure == .denied { refusals.append(tick) }
        hosts[index].plan.loginFailed(at: endpoint, .init(kind: failure, reason: "no"), now: now)
    }
}

@Suite struct LoginLimitTests {
    private func most(of ticks: [Int], withinSeconds seconds: Int) -> Int {
        ticks.map { start in ticks.count { (start...start + seconds * 5).contains($0) } }.max() ?? 0
    }

    /// The seconds in which each of so many hosts has a turn.
    private func turns(_ hosts: Int) -> Int { 40 * ((hosts + 2) / 3) + 5 }

    @Test(arguments: 1...30) func allHostsReturnAndLeaveRoomForTheOwner(hosts: Int) throws {
        for (seed, seconds) in [0, 10, 10, 45, 100, 200].enumerated() {
            for outage in [Office.Outage.sshdAway, .linkCut] {
                var office = Office(hosts: hosts, seed: UInt64(hosts * 100 + seed))
                office.owner = Array(stride(from: seed * 20, to: 7_500, by: 155))
                let result = office.run(outage, seconds: seconds)
                let time = try #require(result)
                #expect(office.rejections == [] && most(of: office.arrivals, withinSeconds: 30) <= 4)
                // One turn may go to the other endpoint, which here leads to the same sshd.
                #expect(time <= seconds + 31 + turns(hosts))
                if hosts <= 4, seconds <= 10 { #expect(time <= 35) }
            }
        }
    }

    @Test(arguments: 1...30) func aLimitThatOthersHaveSetOffPasses(hosts: Int) throws {
        for seed in 0..<4 {
            // The server may have got its limit after it has admitted a burst.
            var office = Office(hosts: hosts, admitsBursts: seed == 0, seed: UInt64(hosts * 100 + seed))
            office.owner = Array(0..<8)
            let result = office.run(.sshdAway, seconds: 10)
            #expect(try #require(result) <= 170 + 2 * turns(hosts))
            #expect(office.rejections.last ?? 0 < 170 * 5)
        }
    }

    /// No host can know that another has been refused, so each tries once.
    @Test(arguments: [1, 2, 3, 4, 10, 30]) func laterRefusalsStayBelowABan(hosts: Int) {
        var office = Office(hosts: hosts, seed: UInt64(hosts))
        _ = office.run(.keyRefused, seconds: 3_600, limit: 3_600)
        #expect(office.refusals.count > hosts)
        #expect(most(of: Array(office.refusals.dropFirst(hosts > 4 ? hosts : 0)), withinSeconds: 600) <= 4)
    }

    @Test(arguments: [(1, false), (3, false), (30, true)]) func soundHostsReturnAtOnce(hosts: Int, bursts: Bool) {
        for seconds in [0, 10, 100] {
            var office = Office(hosts: hosts, admitsBursts: bursts, seed: 1)
            office.isLimited = false
            let time = office.run(.linkCut, seconds: seconds)
            #expect(time ?? .max <= seconds + 4)
        }
        var alone = Office(hosts: 1, seed: 1)
        let time = alone.run(.sshdAway, seconds: 10)
        #expect(time ?? .max <= 15)
    }

    @Test func aWaitingClientStaysWithinTheLimit() {
        for wasRejected in [false, true] {
            var times: [TimeSpan] = [.seconds(31)]
            for count in 1...20 {
                let now = times[count - 1]
                times.append(now + LoginLimit.pause(afterFailure: count, wasRejected: wasRejected, clock: now))
            }
            #expect(most(of: times.map { Int($0.milliseconds / 200) }, withinSeconds: 30) <= 4)
            #expect(!wasRejected || times.dropFirst(3).allSatisfy { $0.milliseconds % 40_000 == 0 })
        }
    }

    @Test func hostsLearnWhoSharesTheirAddress() throws {
        let all = ["a", "b", "c", "d"]
        var (server, known) = (LoginSources(), Neighbours())
        #expect(known.share(of: "c", among: all, isOnSameNetwork: false) == .init(index: 2, count: 4))
        #expect(known.share(of: "c", among: all, isOnSameNetwork: true) == .init())
        for (id, address) in zip(all, ["1.1.1.1", "2.2.2.2", "1.1.1.1", "127.0.0.1"]) {
            server.record(id, from: address, now: .zero)
        }
        known.learn(try #require(server.news(for: "c")))
        #expect(known.share(of: "c", among: all, isOnSameNetwork: false) == .init(index: 1, count: 2))
        // A restarted server has seen only this host, and then the neighbour, which has moved.
        server = LoginSources()
        server.record("c", from: "1.1.1.1", now: .zero)
        known.learn(try #require(server.news(for: "c")))
        #expect(known.ids == ["a", "c"])
        server.record("a", from: "3.3.3.3", now: .zero)
        known.learn(try #require(server.news(for: "c")))
        #expect(known.share(of: "c", among: all, isOnSameNetwork: false) == .init())
    }

    @Test(arguments: [(0, true), (7, false)]) func sixLoginsAtOnceDisproveALimit(gap: Int64, isDisproved: Bool) {
        var server = LoginSources()
        for number in 0..<6 { server.record("\(number)", from: "1.1.1.1", now: .zero + .seconds(gap) * number) }
        #expect(server.news(for: "0")?.admitsBursts == isDisproved)
    }
}
