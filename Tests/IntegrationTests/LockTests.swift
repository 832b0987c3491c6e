// `coterie elect` as a lock for scripts, and electors whose application fails.
import Foundation
import TestSupport
import Testing
import Wire

extension TestCluster {
    /// Waits until the leader, which needs a console, has this many waiting requests.
    fileprivate func untilWaiting(_ count: Int, at leader: TestNode) async throws {
        try await eventually("\(count) requests wait") {
            let connection = try RawConnection(port: leader.httpPort)
            connection.send("GET /metrics HTTP/1.0\r\nHost: localhost\r\n\r\n")
            return connection.receive().split(separator: "\n").contains {
                $0.hasSuffix("coterie_requests_waiting \(count)")
            }
        }
    }

    fileprivate func holder(of election: String) async throws -> String? {
        try await json(["election", "show", election])["holder"]?["name"]?.stringValue
    }
}

extension Integration {
    @Suite struct Locks {
        private let hold = ["elect", "e", "--ttl", "10m", "--", "echo begun; exec sleep 600"]

        /// The waiters' TTLs differ, so they repeat their requests at different times.
        @Test func waitersAreServedInOrderAlsoByTheNextLeader() async throws {
            try await withCluster(3, http: true) { cluster in
                let leader = try await cluster.untilLeader()
                let holder = try cluster.launch(hold)
                var waiters: [ChildProgram] = []
                defer { for process in waiters + [holder] { process.signal(SIGKILL) } }
                try await eventually("it holds the lock") { holder.output == "begun\n" }
                for (number, ttl) in ["6s", "4s", "5s", "4500ms"].enumerated() {
                    waiters.append(try cluster.launch(["elect", "e", "--ttl", ttl, "--", "echo \(number) >> order"]))
                    try await cluster.untilWaiting(waiters.count, at: leader)
                }
                try await cluster.kill9(leader)
                let next = try await cluster.untilLeader(otherThan: leader)
                try await cluster.untilWaiting(waiters.count, at: next)
                // This wait outlasts a request of each waiter.
                #expect(try await cluster.coterie(["elect", "e", "--wait", "3s", "--", "true"]).code == 6)
                holder.signal(SIGTERM)
                for waiter in waiters { #expect(try await cluster.finish(waiter).code == 0) }
                #expect(try String(contentsOfFile: cluster.directory + "/order", encoding: .utf8) == "0\n1\n2\n3\n")
            }
        }

        @Test func aCommandThatDidNotRunNeverLooksLikeASuccess() async throws {
            try await withCluster(1, http: true) { cluster in
                let node = cluster.nodes[0]
                #expect(try await cluster.coterie(["elect", "e", "--try", "--once", "--", "exit 9"]).code == 9)
                let holder = try cluster.launch(hold)
                defer { holder.signal(SIGKILL) }
                try await eventually("it holds the lock") { holder.output == "begun\n" }

                let tried = try await cluster.coterie(["elect", "e", "--try", "--", "echo ran"])
                #expect(tried.code == 6 && tried.stdout.isEmpty && tried.stderr.contains("e is held by"), "\(tried)")
                let limited = ["elect", "e", "--wait", "100ms", "--busy-exit", "75", "--", "true"]
                #expect(try await cluster.coterie(limited).code == 75)
                for signal in [SIGTERM, SIGINT] {
                    try await cluster.untilWaiting(0, at: node)
                    let waiter = try cluster.launch(hold)
                    try await cluster.untilWaiting(1, at: node)
                    waiter.signal(signal)
                    #expect(try await cluster.finish(waiter).code == 128 + signal)
                }

                let key = cluster.directory + "/lock.key"
                let made = try await cluster.json(["credential", "create", "--allow", "election:e", "--file", key])
                let outside = ["--address", node.address, "--key", key, "elect"]
                let other = try await cluster.run(outside + ["other", "--", "true"])
                #expect(other.code == 125 && other.stderr.contains("does not allow election:other"), "\(other)")
                let waiter = try cluster.start(outside + ["e", "--", "true"])
                defer { waiter.signal(SIGKILL) }
                try await cluster.untilWaiting(1, at: node)
                try await cluster.ok(["credential", "revoke", try #require(made["id"]?.stringValue)])
                let revoked = try await cluster.finish(waiter)
                #expect(revoked.code == 125 && revoked.stderr.contains("revoked"), "\(revoked)")
            }
        }

        /// With this TTL, only a release lets the leadership pass on. The init container must see a leader before any
        /// application runs.
        @Test(.enabled(if: Programs.canRunPods, "pods need root, coterie-init and namespaces"))
        func aPodWhoseApplicationCrashesDoesNotLead() async throws {
            try await withCluster(1) { cluster in
                let manifest = """
                    apiVersion: coterie.internal/v1alpha1
                    kind: LeaderElection
                    metadata: {name: boss}
                    spec:
                      replicas: 2
                      ttl: 10m
                      template:
                        spec:
                          terminationGracePeriodSeconds: 1
                          initContainers:
                            - name: wait
                              image: localhost/host
                              command:
                                - /bin/bash
                                - -c
                                - |
                                  until exec 3<>/dev/tcp/127.0.0.1/4040 && printf 'GET /v1 HTTP/1.0\\r\\n\\r\\n' >&3 &&
                                    grep -q '"leader":true' <&3; do sleep 0.1; done
                          containers:
                            - name: app
                              image: localhost/host
                              command: [/bin/sh, -c, 'echo begun; while [ ! -e /state/broken ]; do sleep 0.1; done; exit 1']
                              volumeMounts: [{name: state, mountPath: /state}]
                          volumes: [{name: state, emptyDir: {}}]

                    """
                try await cluster.ok(["apply", "-f", try cluster.file("boss.yaml", manifest)])
                let first = try await eventually("a pod leads", within: 60) { try await cluster.holder(of: "boss") }
                let second = first == "boss-0" ? "boss-1" : "boss-0"
                _ = try await cluster.untilLog(first, "app", contains: "begun")
                // The container may end before `exec` does.
                _ = try await cluster.coterie(["exec", first, "-c", "app", "--", "touch", "/state/broken"])
                try await eventually("the other pod leads", within: 60) {
                    try await cluster.holder(of: "boss") == second
                }
                _ = try await cluster.untilLog(second, "app", contains: "begun")
            }
        }
    }
}
