import Model
import Protocol
import Testing

@testable import NodeCore

@Suite struct QueryTests {
    private static let secret = ConfigReference(.secret, "db")

    /// The paths as the nodes and clients of 0.2.0 write them.
    private static let released: [String: Query] = [
        "status": .status, "members": .members, "leader": .leader, "version": .version, "raft": .raft,
        "metrics": .metrics, "rtt/a/b": .roundTrip("a", "b"), "keys": .keys, "credentials": .credentials,
        "snapshot": .snapshot, "snapshot/1/2": .snapshotPiece(id: 1, offset: 2), "queues": .queues,
        "queues/": .localQueues, "queue-stats": .queueTotals, "queues/a%2Fb": .queue("a/b"),
        "queues/t/settings": .queueSettings("t"), "queues/t/jobs/all/100": .queueJobs("t", state: nil, limit: 100),
        "queues/t/jobs/buried/5": .queueJobs("t", state: .buried, limit: 5), "queues/t/peek": .nextJob("t", state: nil),
        "queues/t/peek/ready": .nextJob("t", state: .ready), "jobs/7": .job(7), "jobs/7/stats": .jobStatistics(7),
        "jobs/7/outcome": .jobOutcome(7), "tube-use": .tubeUse, "reservations/3": .reservations(after: 3),
        "elections": .elections, "elections/e": .election("e"), "pods": .pods, "pods/p": .pod("p"),
        "workloads/Job": .workloads(kind: "Job"), "workloads/Job/j": .workload(kind: "Job", name: "j"),
        "workloads/Job/j/history": .workloadHistory(kind: "Job", name: "j"), "volumeclaims": .volumeClaims,
        "volumeclaims/v": .volumeClaim("v"), "configs/Secret": .configs(.secret), "configs/Secret/db": .config(secret),
        "configs/Secret/db/data": .configData(secret), "services": .services, "services/s": .service("s"),
        "images": .images, "gathers": .gathers, "gathers/g": .gather("g"),
        "attempts/g/17": .attempts(gather: "g", after: 17, isLocal: false),
        "attempts/g/17/here": .attempts(gather: "g", after: 17, isLocal: true), "scatter/g": .scatterRevision("g"),
        "scatter/g/1/2": .scatterRecord("g", segments: 1, batches: 2), "own-archive/ab": .ownArchive(digest: "ab"),
        "own-pod/shipping/logs/refused": .notice(container: "logs", .cannotShip, text: "refused"),
        "own-pod/shipping/logs": .notice(container: "logs", .cannotShip, text: ""),
        "own-pod/lost-logs/logs": .notice(container: "logs", .lostLines, text: ""),
        "own-heartbeat": .ownHeartbeat, "own-unkillable/leaf": .ownUnkillable(container: "leaf"),
        "own-pod": .ownPod, "stored-logs?pod=a%2Fb&limit=1": .storedLogs(parameters: "pod=a%2Fb&limit=1"),
        "events?after=4&follow=1": .events(after: 4, follows: true), "logs/p": .podLog(PodLogQuery(pod: "p")),
        "logs/p?container=c&follow=1&tail=5&since=2026-01-02T03:04:05.000000000Z": .podLog(
            PodLogQuery(pod: "p", container: "c", follows: true, tail: 5, since: "2026-01-02T03:04:05.000000000Z")),
    ]

    @Test func releasedPathsStay() throws {
        for (path, query) in QueryTests.released {
            #expect(try Query(path: path) == query)
            #expect(query.path == path)
        }
    }

    @Test(arguments: ["a/b", "a?b=c", "%41", "a&follow=1", "é\u{301}", "\u{301}x", "peek", " ", "..", "a\nb"])
    func aNameNeverChangesTheQuery(_ name: String) throws {
        var log = PodLogQuery(pod: name, container: name, since: name)
        (log.isPrevious, log.attaches, log.isForwarded) = (true, true, true)
        let queries: [Query] = [
            .queue(name), .nextJob(name, state: nil), .election(name), .workload(kind: name, name: name), .podLog(log),
            .config(ConfigReference(.secret, name)), .problems, .traffic(isLocal: true), .traffic(isLocal: false),
        ]
        let notices: [Query] = ContainerNotice.Kind.reported.flatMap { kind in
            [name, ""].map { .notice(container: name, kind, text: $0) }
        }
        let usage: [Query] = [
            .usage(UsageQuery(.gather(name), node: name)), .usage(UsageQuery(.history, isLocal: true)),
            .usage(UsageQuery()), .queueHistory(name), .queueHistory(nil), .runningErrors(gather: name),
            .attemptHistory(name, withLogs: false), .attemptHistory(name, withLogs: true),
            .shardTimings(gather: name), .leaf(name, gather: name),
        ]
        for query in queries + notices + usage { #expect(try Query(path: query.path) == query) }
    }

    @Test(arguments: [
        "", "/", "nonsense", "status/x", "pods/a/b", "jobs", "jobs/x", "jobs/1/body", "queues/t/peek/gone",
        "queues/t/jobs/all/0", "configs/Other", "configs/Secret/db/values", "attempts", "attempts/g/many",
        "attempts/g/1/here/2", "scatter/g/1", "scatter/g/-1/0", "snapshot/1/-1", "logs", "own-pod/x",
        "own-pod/crashLoop/app/x", "own-pod/throttled/app/x", "own-traffic/%7B%7D", "traffic/there",
    ])
    func otherPathsAreRefusedBeforeAnyPermission(_ path: String) {
        for request in [ClientRequest.query(path: path), .watch(path: path)] {
            let error = #expect(throws: CoterieError.self) { try AccessRequest(request) }
            #expect(error?.code == .badInput)
        }
    }
}
