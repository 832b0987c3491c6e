// What `up`, `down` and `up --lost` decide, for every combination of the states of three hosts.
import Model
import Testing
import Wire

@testable import CommandKit
@testable import SSHHosts

private enum Kind: CaseIterable {
    case off, garbled, absent, empty, stopped, leaderless, led, moved, worker, removed, unlisted, foreign, unmarked

    var isUnknown: Bool { self == .off || self == .garbled }
    var isMember: Bool { [.stopped, .leaderless, .led, .moved, .worker].contains(self) }
}

private let names = ["a", "b", "c"]
private let ids = (1...4).map { NodeID(high: 0, low: UInt64($0)).description }
private let combinations = Kind.allCases.flatMap { a in Kind.allCases.flatMap { b in Kind.allCases.map { [a, b, $0] } }
}

private func plan(_ kinds: [Kind], namingFirst: Bool = false) throws -> HostsPlan {
    var cluster = KnownCluster(HostsRecord(name: "x", cluster: "x", mark: "ours", entries: []))
    var hosts: [HostState] = []
    for (i, kind) in kinds.enumerated() {
        var entry = HostList.Entry(
            host: try SSHHost(names[i]), directory: "/d", node: names[i], isWorker: kind == .worker)
        entry.id = ids[i]
        entry.isRemoved = kind == .removed
        cluster.list.update(entry)
        var host = HostState(
            spellings: [entry.host], isNamed: namingFirst && i == 0, hint: entry, entry: entry, isWorker: entry.isWorker
        )
        var node = NodeIdentity(
            mark: "ours", id: ids[i], hasNode: true, name: names[i], isWorker: entry.isWorker, list: cluster.list)
        switch kind {
        case .off: host.failure = CoterieError(.unavailable, "no route")
        case .garbled: host.failure = CoterieError(.failed, "incomplete")
        case .empty: node = NodeIdentity()
        case .leaderless, .led, .moved:
            node.isRunning = true
            node.hasMoved = kind == .moved
            node.live = LiveView(
                status: AgentStatus(leader: kind == .led ? NodeName() : nil, voters: names), retired: [])
        case .unlisted: node.id = ids[3]
        case .foreign: node.mark = "theirs"
        case .unmarked: node.mark = nil
        case .absent, .stopped, .worker, .removed: break
        }
        if !kind.isUnknown, kind != .absent { host.identity = node }
        hosts.append(host)
    }
    return HostsPlan(cluster: cluster, hosts: hosts)
}

private func changesData(_ action: HostAction) -> Bool { [.delete, .reset, .recover].contains(action) }

@Suite struct HostsPlanTests {
    @Test(arguments: [false, true]) func upResetsOnlyARemovedNodeThatItNames(namingFirst: Bool) throws {
        for kinds in combinations {
            let plan = try plan(kinds, namingFirst: namingFirst)
            let start = (try? plan.start()) ?? []
            #expect(!start.contains(where: changesData), "\(kinds)")
            #expect(start.contains(.found) == kinds.allSatisfy { $0 == .empty }, "\(kinds)")
            #expect(zip(kinds, start).allSatisfy { ($1 == .restart) == ($0 == .moved) }, "\(kinds)")
            if kinds.contains(.foreign), kinds.contains(where: { $0.isMember || $0.isUnknown }) {
                #expect(start.isEmpty, "\(kinds)")
            }
            let join = plan.join(status: AgentStatus(voters: names), members: [])
            #expect(join.map(changesData) == [namingFirst && kinds[0] == .removed, false, false], "\(kinds)")
        }
    }

    @Test func workersAloneFoundNothing() throws {
        let empty = try plan([.empty, .empty])
        var hosts = empty.hosts
        hosts[0].isWorker = true
        #expect(try HostsPlan(cluster: empty.cluster, hosts: hosts).start() == [.leave, .found])
        #expect(throws: CoterieError.self) { try HostsPlan(cluster: empty.cluster, hosts: [hosts[0]]).start() }
    }

    @Test(arguments: [false, true]) func downTouchesOnlyListedNodesAndReportsTheRest(deleting: Bool) throws {
        for kinds in combinations {
            for (kind, action) in zip(kinds, try plan(kinds).down(deleting: deleting)) {
                let isFailure = if case .fail = action { true } else { false }
                let isRight =
                    kind.isMember || kind == .removed
                    ? action == (deleting ? .delete : .stop)
                    : [.absent, .empty].contains(kind) ? action == .leave : isFailure
                #expect(isRight, "\(kinds): \(action)")
            }
        }
    }

    /// The first host is the only voter, and the last has the longest log.
    @Test(arguments: [1, 2]) func aRecoveryNeedsEveryHostAccountedFor(lostCount: Int) throws {
        let lost = try names.prefix(lostCount).map(SSHHost.init)
        for kinds in combinations where !kinds.contains(.unlisted) {
            let first = try plan(kinds)
            var hosts = first.hosts
            var actions: [HostAction] = []
            for _ in 0..<3 {
                #expect(!actions.contains(where: changesData), "\(kinds)")
                actions = (try? HostsPlan(cluster: first.cluster, hosts: hosts).recovery(lost: lost)) ?? []
                for (i, action) in actions.enumerated() {
                    if action == .findRunningPeers { hosts[i].runningPeers = [] }
                    if action == .readLog {
                        hosts[i].logEnd = LogEnd(lastTerm: 1, lastIndex: Int64(i), voters: [ids[0]])
                    }
                }
            }
            let isPossible =
                kinds.prefix(lostCount).allSatisfy { [Kind.off, .absent, .empty, .foreign].contains($0) }
                && kinds.dropFirst(lostCount).allSatisfy { $0.isMember && $0 != .led || $0 == .removed }
            guard isPossible, let best = kinds.lastIndex(where: { $0.isMember && $0 != .worker }) else {
                #expect(actions.isEmpty, "\(kinds)")
                continue
            }
            let expected: [HostAction] = kinds.indices.map {
                $0 < lostCount ? .forget : $0 == best ? .recover : kinds[$0].isMember ? .reset : .leave
            }
            #expect(actions == expected, "\(kinds)")

            var contested = hosts
            contested[best].runningPeers = [RunningNode(id: ids[0])]
            hosts[best].logEnd?.voters = [ids[best]]
            for refused in [contested, hosts] {
                #expect(throws: CoterieError.self) {
                    try HostsPlan(cluster: first.cluster, hosts: refused).recovery(lost: lost)
                }
            }
        }
    }

    @Test func anIncompleteAnswerIsAnError() throws {
        let whole = try #require(try plan([.led]).hosts[0].identity).json
        #expect(try NodeIdentity(json: whole).json == whole)
        let members = try #require(whole.objectValue)
        for member in members {
            let rest = JSONValue.object(members.filter { $0.key != member.key })
            #expect(throws: CoterieError(.failed, "\(member.key) is missing")) { try NodeIdentity(json: rest) }
            #expect(throws: CoterieError.self) { try NodeIdentity(json: rest.adding(member.key, .double(0.5))) }
        }
    }
}
