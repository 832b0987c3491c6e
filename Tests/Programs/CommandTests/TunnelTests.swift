import CommandKit
import Model
import Testing
import Wire

@testable import SSHHosts

@Suite struct TunnelPlanTests {
    /// The seconds at which a host logs in during an hour, if each login fails at once.
    func logins(failing kind: TunnelPlan.Failure.Kind, endpoints: Int, afterSession: Bool = false) -> [Double] {
        var plan = TunnelPlan(seed: 1)
        if afterSession { plan.follow(isOpen: true, now: .zero) }
        var times: [Double] = []
        for tick in 0..<18_000 {
            let now = MonotonicTime.zero + .milliseconds(Int64(tick) * 200)
            plan.follow(isOpen: false, now: now)
            guard let endpoint = plan.takeLogin(among: endpoints, now: now, clock: .zero) else { continue }
            times.append(Double(tick) / 5)
            plan.loginFailed(at: endpoint, .init(kind: kind, reason: "no"), now: now)
        }
        #expect(plan.failure?.kind == kind)
        return times
    }

    func most(of times: [Double], within seconds: Double) -> Int {
        times.map { start in times.count { (start..<start + seconds).contains($0) } }.max() ?? 0
    }

    @Test(arguments: [1, 4]) func refusalsStayBelowTheUsualBan(endpoints: Int) {
        let times = logins(failing: .denied, endpoints: endpoints)
        #expect(most(of: times, within: 600) == 3 && times.count > 4)
        #expect(most(of: logins(failing: .wrongHostKey, endpoints: 1), within: 600) == 2)
    }

    @Test func aHostThatIsOffIsTriedSoonAndThenSlowly() {
        let times = logins(failing: .other, endpoints: 1)
        #expect(times.prefix(5) == [0, 1, 6, 14, 31])
        #expect(most(of: times, within: 30) == 4)
        #expect(zip(times, times.dropFirst()).allSatisfy { $1 - $0 < 32 })
    }

    @Test func aLinkThatHasJustFailedIsTriedEverySecond() {
        let times = logins(failing: .unreachable, endpoints: 1, afterSession: true)
        #expect(zip(times, times.dropFirst()).allSatisfy { $0 >= 120 || $1 - $0 < 1.1 } && times[0] <= 1)
        #expect(most(of: times.filter { $0 > 300 }, within: 60) <= 2)
        // A host that answers may count the connections, and one that has never had a session may be off for good.
        #expect(most(of: logins(failing: .other, endpoints: 1, afterSession: true), within: 30) == 4)
        #expect(logins(failing: .unreachable, endpoints: 2) == logins(failing: .other, endpoints: 2))
    }

    @Test func aDroppedLoginIsNoOutcomeForUpUntilItsLastTry() {
        var plan = TunnelPlan(seed: 1)
        var (now, tries) = (MonotonicTime.zero, 0)
        while plan.failure == nil {
            now = now + .milliseconds(200)
            guard let endpoint = plan.takeLogin(among: 1, now: now, clock: .zero) else { continue }
            tries += 1
            plan.loginFailed(at: endpoint, .init(kind: .dropped, reason: "no"), now: now)
        }
        #expect(tries == 8 && now < .zero + .seconds(30))
    }

    @Test func duringUpARejectedHostKeepsSilentUntilItIsAsked() {
        var plan = TunnelPlan(seed: 1)
        plan.isInTrial = true
        #expect(plan.takeLogin(among: 1, now: .zero, clock: .zero) == 0)
        plan.loginFailed(at: 0, .init(kind: .rejected, reason: "no"), now: .zero)
        #expect(plan.takeLogin(among: 1, now: .zero + .seconds(30), clock: .zero) == nil)
        plan.isInTrial = false
        #expect(plan.takeLogin(among: 1, now: .zero + .seconds(30), clock: .zero) == 0)
    }

    @Test func aBrokenSessionIsReplacedAtOnceUnlessAllBreak() throws {
        var plan = TunnelPlan(seed: 1)
        var now = MonotonicTime.zero
        var gaps: [TimeSpan] = []
        for lifetime in [60, 60, 1, 1, 1, 1, 1] as [Int64] {
            let ended = now
            while plan.takeLogin(among: 1, now: now, clock: .zero) == nil { now = now + .milliseconds(100) }
            gaps.append(now - ended)
            plan.loggedIn(at: 0, now: now)
            plan.follow(isOpen: true, now: now)
            now = now + .seconds(lifetime)
            plan.follow(isOpen: false, now: now)
        }
        #expect(gaps == [.zero, .zero, .zero, .seconds(1), .seconds(5), .seconds(8), .seconds(13)])
    }

    @Test func theOtherHostsSessionDoesNotEndThePauseAfterARefusal() {
        var plan = TunnelPlan(seed: 1)
        #expect(plan.takeLogin(among: 1, now: .zero, clock: .zero) == 0)
        plan.loginFailed(at: 0, .init(kind: .denied, reason: "no"), now: .zero)
        plan.follow(isOpen: true, now: .zero + .seconds(1))
        plan.follow(isOpen: false, now: .zero + .seconds(20))
        #expect(plan.takeLogin(among: 1, now: .zero + .seconds(30), clock: .zero) == nil)
        plan.retryNow()
        #expect(plan.takeLogin(among: 1, now: .zero + .seconds(30), clock: .zero) == 0)
    }

    @Test func theDirectWayIsPreferredAndOutlastsOneLostProbe() {
        var plan = TunnelPlan(seed: 1)
        plan.probed(.oneWay, now: .zero)
        #expect(!plan.usesTunnel && plan.wantsSession)
        plan.probed(.mutual, now: .zero)
        plan.probed(.none, now: .zero)
        #expect(plan.takeLogin(among: 1, now: .zero, clock: .zero) == nil && !plan.usesTunnel)
        plan.probed(.none, now: .zero)
        #expect(plan.takeLogin(among: 1, now: .zero, clock: .zero) == 0 && plan.usesTunnel)
    }
}

@Suite struct FrameSequenceTests {
    /// Sessions overlap, deliver late, and break with frames under way.
    @Test(arguments: 0..<20 as Range<UInt64>) func eachFrameArrivesOnceAndInOrder(seed: UInt64) {
        var generator = SeededGenerator(seed: seed)
        var (sender, receiver) = (FrameSequence(), FrameSequence())
        var sessions: [(next: UInt64, frames: [[UInt8]])] = [(0, [])]
        var (sent, delivered): ([[UInt8]], [[UInt8]]) = ([], [])
        func deliver(from index: Int) {
            guard !sessions[index].frames.isEmpty else { return }
            let frame = sessions[index].frames.removeFirst()
            let arrival = receiver.arrived(sessions[index].next)
            #expect(arrival != .afterGap)
            sessions[index].next += 1
            if arrival == .next { delivered.append(frame) }
        }
        for step in 0..<1_000 {
            switch Int.random(in: 0..<20, using: &generator) {
            case 0: sessions = sessions.suffix(2) + [(sender.confirmed, sender.unconfirmed)]
            case 1, 2:
                let isValid = sender.confirm(before: .random(in: 0...receiver.received, using: &generator))
                #expect(isValid)
            case 3..<8:
                sent.append(Array("\(step)".utf8))
                sender.sent(Array("\(step)".utf8))
                sessions[sessions.count - 1].frames.append(Array("\(step)".utf8))
            default: deliver(from: .random(in: sessions.indices, using: &generator))
            }
        }
        while sessions.last?.frames.isEmpty == false { deliver(from: sessions.count - 1) }
        #expect(delivered == sent)
        let isValid = sender.confirm(before: receiver.received + 1)
        #expect(!isValid && sender.isConfirmed)
    }
}

@Suite struct TunnelKeyTests {
    @Test(arguments: ["", "key", "key\n", "a\r\n\n# coterie-tunnel-1 is theirs\nkey coterie-tunnel-12"])
    func theUsersBytesStay(file: String) {
        let own = Array(file.utf8)
        let one = AuthorizedKeys.edited(own, removing: ["1"], adding: "one coterie-tunnel-1")
        let two = AuthorizedKeys.edited(one, removing: ["2"], adding: "two coterie-tunnel-2")
        #expect(two == Array("two coterie-tunnel-2\none coterie-tunnel-1\n".utf8) + own)
        #expect(AuthorizedKeys.edited(two, removing: ["1"], adding: "one coterie-tunnel-1") == two)
        #expect(AuthorizedKeys.edited(two, removing: ["1"], adding: nil) == Array("two coterie-tunnel-2\n".utf8) + own)
        #expect(AuthorizedKeys.edited(two, removing: ["1", "2"], adding: nil) == own)
    }

    @Test func aProbesLineGoesWithItsHostsAndIsNoTunnel() {
        let file = Array("a coterie-tunnel-1f-probe\nb coterie-tunnel-1f\r\nc coterie-tunnel-\nd coterie-tunnel-2".utf8)
        #expect(AuthorizedKeys.tunnels(in: file) == ["1f", "2"])
        #expect(AuthorizedKeys.tunnels(in: AuthorizedKeys.edited(file, removing: ["1f-probe"], adding: nil)).count == 2)
        #expect(
            AuthorizedKeys.edited(file, removing: ["1f"], adding: nil)
                == Array("c coterie-tunnel-\nd coterie-tunnel-2".utf8))
    }

    @Test func hostKeysHoldForAnyName() {
        let found = "[a]:2222 ssh-rsa AAAA\n\n10.0.0.1 ssh-ed25519 BBBB root@a\nhost \n"
        #expect(ConfinementProbe.hostKeys(in: found) == ["* ssh-ed25519 BBBB", "* ssh-rsa AAAA"])
    }

    @Test func onlyAFileThatWasMadeForTheLinesGoesWithThem() throws {
        func change(_ file: [UInt8]?, _ id: String, adds: Bool) -> [UInt8]? {
            let line = adds ? "key coterie-tunnel-" + id : nil
            return AuthorizedKeys.settled(AuthorizedKeys.edited(file ?? [], removing: [id], adding: line), from: file)
        }
        let one = try #require(change(change(change(nil, "1", adds: true), "2", adds: true), "1", adds: false))
        #expect(AuthorizedKeys.tunnels(in: one) == ["2"] && change(one, "2", adds: false) == nil)
        #expect(change(one + Array("mine".utf8), "2", adds: false) == Array("mine".utf8))
        #expect(change(change([], "1", adds: true), "1", adds: false) == [])
    }

    @Test func aListCannotPassOptionsOrPaths() {
        #expect(TunnelHost(["id": "../x"]) == nil)
        let host = TunnelHost([
            "id": "1f", "alias": "a b", "endpoints": [["host": "-oProxyCommand=x", "port": 22]], "hostKeys": ["a\nb"],
        ])
        #expect(host?.endpoints == [] && host?.hostKeys == [] && host?.alias == "host")
    }

    @Test func anEarlierReleasesCopyOfTheListTakesNoTunnelAway() throws {
        var entry = HostList.Entry(host: try SSHHost("lab1"), directory: "/d", node: "lab1", isWorker: false)
        entry.id = String(repeating: "1", count: 32)
        var (earlier, current) = (HostList(cluster: "c", mark: "m"), HostList(cluster: "c", mark: "m"))
        earlier.update(entry)
        entry.tunnel = TunnelHost(["id": "1f", "key": "secret"])
        current.update(entry)
        current.merge(earlier)
        #expect(current.entries.first?.tunnel?.key == "secret" && current.endedTunnels.isEmpty)
        current.remove([entry.id ?? ""])
        #expect(current.entries.first?.tunnel?.key == "" && current.endedTunnels == ["1f"])
    }
}
