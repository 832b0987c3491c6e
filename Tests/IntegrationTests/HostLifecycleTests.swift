// What happens to a host after it has joined: new addresses, certificates, shutdown and leaving.
import Foundation
import Glibc
import TestSupport
import Testing
import Wire

extension NamespaceHosts {
    fileprivate func shell(_ host: String, _ script: String) async throws {
        let outcome = try await finish(try launch(on: host, ["sh", "-ec", script]))
        guard outcome.code == 0 else { throw TestFailure("\(outcome)") }
    }

    fileprivate func formCluster() async throws {
        try installServices()
        let token = try await on("h1", "--json", "init").json()["join"]?["token"]?.stringValue ?? ""
        for host in names.dropFirst() { try await on(host, "join", token) }
    }

    fileprivate func untilMembers(at host: String, _ expected: [String]) async throws {
        try await eventually("\(host) sees members at \(expected)", within: 60) {
            let members = try await on(host, "--json", "members").json()["members"]?.arrayValue ?? []
            return members.filter { $0["state"] == "alive" }.compactMap { $0["address"]?.stringValue }.sorted()
                == expected.map { $0 + ":7630" }
        }
    }

    fileprivate func text(_ host: String, _ file: String) throws -> String {
        try String(contentsOfFile: unit(host) + "/" + file, encoding: .utf8)
    }
}

extension Integration {
    @Suite(.enabled(if: NamespaceHosts.blocker == nil, "\(NamespaceHosts.blocker ?? "")"))
    struct HostAddresses {
        @Test func aNodeFollowsItsInterfaceAndNoOther() async throws {
            try await withHosts(2, flags: ["--no-agents"]) { hosts in
                try await hosts.formCluster()
                // While the agent runs. An address in another subnet is no better than the current one.
                try await hosts.shell("h1", "ip addr add 10.99.0.1/24 dev eth0; ip addr del 10.20.0.11/24 dev eth0")
                try await hosts.shell("h1", "ip addr add 10.20.0.21/24 dev eth0")
                try await hosts.untilMembers(at: "h2", ["10.20.0.12", "10.20.0.21"])
                try await eventually("h2 has stored it") { try hosts.text("h2", "data/peers").contains("10.20.0.21") }

                // At boot, when only another interface has an address, and the seed has moved.
                try await hosts.service("stop", on: ["h2"])
                try await hosts.shell(
                    "h2",
                    "ip addr flush dev eth0; ip link add nat up type bridge; ip addr add 10.0.2.15/24 dev nat")
                let start = try hosts.begin("h2", ["start"], program: "systemctl")
                try await eventually("the agent says why it waits") {
                    try hosts.text("h2", "log").contains("waiting: the interface eth0 has no IPv4 address")
                }
                try await hosts.shell("h2", "ip addr add 10.20.0.22/24 dev eth0")
                #expect(try await hosts.finish(start).code == 0)
                try await hosts.untilMembers(at: "h1", ["10.20.0.21", "10.20.0.22"])
                try await eventually("the console has moved, with its certificate") {
                    let authority = hosts.unit("h2") + "/data/keys/authority.crt"
                    try await hosts.shell("h2", "curl -sS --cacert \(authority) https://10.20.0.21:7631/healthz")
                    return true
                }

                // Its seed has moved, so only its stored peers lead back to the cluster.
                try await hosts.service("stop", on: ["h2"])
                try await hosts.on("h2", "reset", "--force", "--data", hosts.unit("h2") + "/data")
                try await hosts.service("start", on: ["h2"])
                try await eventually("the reset node has joined again", within: 60) {
                    try await hosts.on("h2", "--json", "status").json()["leader"]?["name"] == "h1"
                }
            }
        }

        @Test func initNamesItsInterfaceAndCanBeCorrected() async throws {
            try await withHosts(1, flags: ["--no-agents"]) { hosts in
                try hosts.installServices()
                try await hosts.shell(
                    "h1",
                    "ip link add nat type veth peer name out; ip link set nat up; ip link set out up; "
                        + "ip addr add 10.0.2.15/24 dev nat; ip route replace default dev nat")
                let first = try await hosts.on("h1", "init")
                #expect(first.stderr.contains("interface nat (10.0.2.15)"), "\(first)")
                #expect(first.stderr.contains("eth0 (10.20.0.11)"), "\(first)")
                try await hosts.on("h1", "queue", "put", "t", try hosts.file("job", "kept"))

                let fixed = try await hosts.on("h1", "init", "--advertise", "10.20.0.11")
                #expect(fixed.stdout.hasPrefix("h1 at 10.20.0.11:7630 "), "\(fixed)")
                #expect(try hosts.text("h1", "agent.yaml").contains("10.20.0.11:7631"))
                let process = try hosts.text("h1", "pid")
                try await hosts.on("h1", "init", "--advertise", "10.20.0.11")
                #expect(try hosts.text("h1", "pid") == process, "the same address needs no restart")

                // A chosen address stays, and its loss names the remedy.
                try await hosts.service("stop", on: ["h1"])
                try await hosts.shell("h1", "ip addr flush dev eth0; ip addr add 10.20.0.21/24 dev eth0")
                #expect(try await hosts.on("h1", "agent", code: 1).stderr.contains("coterie init --interface NAME"))
                let down = try await hosts.on("h1", "status", code: 3)
                #expect(down.stderr.contains("agent.yaml") && !down.stderr.contains("coterie up"), "\(down)")
                try await hosts.on("h1", "init", "--interface", "eth9", code: 2)
                let followed = try await hosts.on("h1", "init", "--interface", "eth0")
                #expect(followed.stdout.hasPrefix("h1 at 10.20.0.21:7630 "), "\(followed)")
                #expect(try await hosts.on("h1", "queue", "peek", "t").stdout == "kept")
            }
        }

        @Test func leaveDisablesOnlyItsOwnServiceAndTheNodeStaysOut() async throws {
            try await withHosts(3, flags: ["--no-agents"]) { hosts in
                try await hosts.formCluster()
                let third: String = "unix:\(hosts.unit("h3"))/data/agent.sock"
                try await eventually("h3 is a learner or a voter that may go", within: 60) { () -> Bool in
                    try await hosts.on("h2", "leave", "--address", third).code == 0
                }
                #expect(try !hosts.text("h2", "calls").contains("disable"))
                try await eventually("h2 is a learner or a voter that may go") {
                    try await hosts.on("h2", "leave").stdout.contains("h2 has left")
                }
                #expect(try hosts.text("h2", "calls").hasSuffix("disable coterie.service\n"))

                let token = try await hosts.on("h1", "--json", "token", "join").json()["token"]?.stringValue ?? ""
                #expect(try await hosts.on("h2", "join", token, code: 5).stderr.contains("coterie reset"))
                try await hosts.shell("h2", "flock \(hosts.unit("h2"))/data/lock true")
                #expect(try await hosts.on("h2", "agent", code: 5).stderr.contains("this node was removed"))
                try await hosts.on("h2", "reset", "--force", "--data", hosts.unit("h2") + "/data")
                try await hosts.on("h2", "join", token)
            }
        }
    }

    @Suite struct HostLifecycle {
        @Test func aRemovedLearnerEnds() async throws {
            try await withCluster(2, expect: 1) { cluster in
                let learner = cluster.nodes[1]
                try await eventually("the second node has the log") {
                    try await cluster.status(learner)["leader"]?["name"] != nil
                }
                try await cluster.ok(["remove", learner.name], via: cluster.nodes[0])
                #expect(try await learner.process.ended() == .exited(5))
                try await cluster.restart(learner)
                #expect(try await learner.process.ended() == .exited(5))
                #expect(learner.process.errors.contains("this node was removed"))
                learner.forget()
            }
        }

        @Test func certificatesHaveNamesAndFollowTheClock() async throws {
            let flags = ["--http", "0.0.0.0:0", "--http-name", "host1.corp.test"]
            try await withCluster(1, http: true, extra: flags) { cluster in
                let (node, keys) = (cluster.nodes[0], cluster.nodes[0].data + "/keys/")
                let openssl = try #require(Programs.find("openssl"))
                let authority = try cluster.file("ca", String(contentsOfFile: keys + "authority.crt", encoding: .utf8))
                func read() throws -> String { try String(contentsOfFile: keys + "console.crt", encoding: .utf8) }
                func restarted(with text: String) async throws -> String {
                    try await cluster.kill9(node)
                    try text.write(toFile: keys + "console.crt", atomically: false, encoding: .utf8)
                    try await cluster.restart(node)
                    return try read()
                }
                func issued(daysAgo days: Int) throws -> String {
                    try read().replacing(/# Issued \d+/, with: "# Issued \(time(nil) - days * 86_400)")
                }
                for (days, isRenewed) in [(100, false), (300, true), (-2, true)] {
                    let old = try issued(daysAgo: days)
                    #expect(try await (restarted(with: old) != old) == isRenewed, "\(days) days")
                }
                for name in ["host1.corp.test", "localhost", ProcessInfo.processInfo.hostName] {
                    let check = ["verify", "-x509_strict", "-purpose", "sslserver", "-verify_hostname", name]
                    let outcome = try await cluster.run(
                        program: openssl, check + ["-CAfile", authority, keys + "console.crt"])
                    #expect(outcome.code == 0, "\(outcome)")
                }
                let shown = try await cluster.run(
                    program: openssl, ["x509", "-in", keys + "console.crt", "-text", "-checkend", "\(824 * 86_400)"])
                #expect(shown.stdout.contains("Web Server Authentication") && shown.stdout.contains("will expire"))
                let supplied = "# ours\n" + (try read().drop { $0 != "\n" }.dropFirst())
                #expect(try await restarted(with: supplied) == supplied)
            }
        }

        @Test(.enabled(if: Programs.canRunPods, "pods need root and namespaces"), arguments: [true, false])
        func stopPodsGivesTheGracePeriod(agentRuns: Bool) async throws {
            try await withCluster(1, extra: ["--pods-on-exit", "keep"]) { cluster in
                let node = cluster.nodes[0]
                let script = "trap 'sleep 1; echo flushed >/data/log; exit' TERM; echo ready; sleep \(nap(4471)) & wait"
                let manifest = """
                    apiVersion: v1
                    kind: PersistentVolumeClaim
                    metadata: {name: data}
                    spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}
                    ---
                    apiVersion: v1
                    kind: Pod
                    metadata: {name: db}
                    spec:
                      volumes: [{name: data, persistentVolumeClaim: {claimName: data}}]
                      containers:
                        - name: main
                          image: localhost/host
                          command: [sh, -c, "\(script)"]
                          volumeMounts: [{name: data, mountPath: /data}]
                    """
                try await cluster.ok(["apply", "-f", "-"], input: manifest)
                try await eventually("the pod runs", within: 60) {
                    try await cluster.ok(["logs", "db"]).stdout.contains("ready")
                }
                try await eventually("its sleep has begun", within: 60) { () -> Bool in
                    ProcessTable.processes(exactly: "sleep \(nap(4471))").count == 1
                }
                if !agentRuns { #expect(try await cluster.terminate(node) == .exited(0)) }
                #expect(ProcessTable.processes(exactly: "sleep \(nap(4471))").count == 1)
                for _ in 1...2 {
                    let outcome = try await cluster.run(["agent", "--data", node.data, "--stop-pods"])
                    #expect(outcome.code == 0, "\(outcome)")
                    #expect(ProcessTable.processes(exactly: "sleep \(nap(4471))").isEmpty)
                }
                #expect(try await node.process.ended() == .exited(0))
                try await cluster.restart(node)
                try await eventually("the next pod finds what the first one flushed", within: 60) {
                    try await cluster.ok(["exec", "db", "--", "cat", "/data/log"]).stdout == "flushed\n"
                }
                try await cluster.ok(["agent", "--data", node.data, "--stop-pods"])
                node.forget()
            }
        }
    }
}
