// One lock or job never has two commands. The kernel is the judge: each command holds a file lock until its last process dies.
import Foundation
import TestSupport
import Testing
import Wire

extension Integration {
    @Suite struct Exclusion {
        /// A command that ignores SIGTERM and has a child in another session.
        private struct Witness {
            let bench: TestBench

            var command: String {
                """
                trap '' TERM; cd \(bench.directory); exec 9>lock; flock -n 9 && state=alone || state=overlap
                setsid sleep 100 &
                echo $state ${COTERIE_LEASE-}${COTERIE_FENCING_TOKEN-} $$ >> starts; wait
                """
            }

            /// The state, token and process id of each start so far.
            @discardableResult
            func starts(_ count: Int) async throws -> [[String]] {
                func read() -> [[String]] {
                    let text = (try? String(contentsOfFile: bench.directory + "/starts", encoding: .utf8)) ?? ""
                    return text.split(separator: "\n").map { $0.split(separator: " ").map(String.init) }
                }
                try await eventually("start number \(count)", within: 40) { read().count >= count }
                return read()
            }

            func expectHandOver() async throws {
                #expect(try await starts(2).prefix(2).map { $0[0] } == ["alone", "alone"])
            }
        }

        @Test func aForcedResignationWaitsForTheHolder() async throws {
            try await withCluster(1) { cluster in
                let witness = Witness(bench: cluster)
                let rivals = try (0..<2).map { _ in
                    try cluster.launch(["elect", "e", "--ttl", "10m", "--", witness.command])
                }
                defer { for rival in rivals { rival.signal(SIGKILL) } }
                try await witness.starts(1)
                #expect(try await cluster.ok(["election", "resign", "e"]).stdout == "e is free\n")
                try await witness.expectHandOver()
            }
        }

        @Test func onlyForcePassesOnTheElectionOfASilentHolder() async throws {
            try await withCluster(1) { cluster in
                let witness = Witness(bench: cluster)
                let holder = try cluster.launch(["elect", "e", "--ttl", "10m", "--", witness.command])
                defer { holder.signal(SIGKILL) }
                try await witness.starts(1)
                holder.signal(SIGSTOP)
                #expect(try await cluster.json(["election", "resign", "e", "--timeout", "3s"])["free"] == false)
                #expect(try await cluster.json(["election", "show", "e"])["holder"]?["revoked"] == true)
                try await cluster.ok(["election", "resign", "e", "--force"])
                try await cluster.ok(["elect", "e", "--", "true"])
            }
        }

        @Test(.enabled(if: NamespaceHosts.blocker == nil, "\(NamespaceHosts.blocker ?? "")"))
        func aPartitionedWorkerStopsBeforeItsJobPassesOn() async throws {
            try await withHosts(3) { hosts in
                let witness = Witness(bench: hosts)
                let work = ["work", "q", "--", witness.command]
                _ = try await hosts.run(
                    ["--address", hosts.socket("h1"), "queue", "put", "q", "--ttr", "6s"], input: "x")
                let first = try hosts.start(["--address", hosts.socket("h1")] + work)
                defer { first.signal(SIGKILL) }
                try await witness.starts(1)
                let second = try hosts.start(["--address", hosts.socket("h2")] + work)
                defer { second.signal(SIGKILL) }
                try await hosts.tell("cut", "h1")
                try await witness.expectHandOver()
            }
        }

        @Test func theGuardStopsTheCommandOfAFrozenWorker() async throws {
            try await withCluster(1) { cluster in
                let witness = Witness(bench: cluster)
                try await cluster.ok(["queue", "put", "q", "--ttr", "12s"], input: "x")
                let first = try cluster.launch(["work", "q", "--", witness.command])
                defer { first.signal(SIGKILL) }
                try await witness.starts(1)
                first.signal(SIGSTOP)
                let second = try cluster.launch(["work", "q", "--", witness.command])
                defer { second.signal(SIGKILL) }
                try await witness.expectHandOver()
            }
        }

        @Test(.enabled(if: Programs.canRunPods, "pods need root, coterie-init and namespaces"))
        func aPodOnASilentNodeKeepsItsJobWhileItsCommandRuns() async throws {
            try await withCluster(3) { cluster in
                let (leader, node) = (try await cluster.untilLeader(), try await cluster.follower())
                try await cluster.ok(["queue", "put", "q", "--ttr", "1h"], input: "x")
                let pod = """
                    apiVersion: v1
                    kind: Pod
                    metadata: {name: p}
                    spec:
                      nodeName: \(node.name)
                      terminationGracePeriodSeconds: 1
                      containers:
                        - {name: c, image: localhost/host, command: [coterie, worker, --tube, q, --, "echo begun; sleep 100"]}

                    """
                try await cluster.ok(["apply", "-f", try cluster.file("pod.yaml", pod)])
                _ = try await cluster.untilLog("p", "c", contains: "begun")
                cluster.freeze(node)
                defer { cluster.thaw(node) }
                try await eventually("the node is given up", within: 60) {
                    try await cluster.json(["get", "pods", "p"], via: leader).text().contains("NodeDown")
                }
                let rival = try await cluster.coterie(["queue", "reserve", "q", "--wait", "1s"], via: leader)
                #expect(rival.code == 6, "\(rival)")
            }
        }

        /// The holder, its guard and its command all freeze. When they thaw, no node answers them.
        @Test(arguments: [["work", "q"], ["elect", "e", "--ttl", "4s"]])
        func aThawedHolderStopsAndItsTokenIsRefused(words: [String]) async throws {
            try await withCluster(1) { cluster in
                let witness = Witness(bench: cluster)
                let isJob = words[0] == "work"
                try await cluster.ok(["queue", "put", "q", "--ttr", "4s"], input: "x")
                let holder = try cluster.launch(words + ["--", witness.command])
                defer { holder.signal(SIGKILL) }
                let token = try await witness.starts(1)[0][1]
                holder.signal(SIGSTOP)
                let host = try FileManager.default.contentsOfDirectory(atPath: "/proc").compactMap { Int32($0) }
                    .filter { parentChain($0).contains(holder.pid) }
                for process in host { kill(process, SIGSTOP) }
                let successor = try await cluster.coterie(
                    isJob ? ["queue", "reserve", "q", "--wait", "30s"] : ["elect", "e", "--", "true"])
                #expect(successor.code == 0, "\(successor)")
                let stale = try await cluster.coterie(
                    isJob ? ["queue", "delete", "1", "--lease", token] : ["election", "resign", "e", "--token", token])
                #expect(stale.code == 1, "\(stale)")
                cluster.freeze(cluster.nodes[0])
                defer { cluster.thaw(cluster.nodes[0]) }
                for process in host { kill(process, SIGCONT) }
                let lock = try await cluster.run(program: "/usr/bin/flock", ["-w", "15", "lock", "true"])
                #expect(lock.code == 0, "the command still runs")
            }
        }

        @Test func theGuardKillsProcessesThatClearedTheirEnvironment() async throws {
            try await withCluster(1) { cluster in
                let command = "exec 9>lock; flock 9; env -i /bin/sh -c 'echo begun; exec /bin/sleep 30' & wait"
                let holder = try cluster.launch(["elect", "e", "--", command])
                try await eventually("it runs") { holder.output.contains("begun") && holder.errors.contains("leads") }
                holder.signal(SIGKILL)
                try await cluster.ok(["elect", "e", "--", "flock -w 5 lock true"])
            }
        }
    }
}
