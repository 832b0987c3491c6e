// From installed programs to a cluster: init, join, login and use, and the reasons of joins that fail. Hosts are network
// namespaces, and a script stands in for systemd.
import Foundation
import Glibc
import TestSupport
import Testing
import Wire

extension TestBench {
    /// Waits until the agent's status and log give a reason with these words.
    fileprivate func untilExplained(_ agent: ChildProgram, data: String, _ words: String) async throws {
        try await eventually("the log says \(words)", within: 30) {
            guard agent.errors.contains(words) else { throw TestFailure(agent.errors) }
            return true
        }
        #expect(agent.errors.contains("cannot join: "))
        let status = try await run(["status", "--address", "unix:\(data)/agent.sock"])
        #expect(status.lines.contains { $0.hasPrefix("joining") && $0.contains(words) }, "\(status)")
    }
}

extension Integration {
    @Suite struct Setup {
        @Test(.enabled(if: NamespaceHosts.blocker == nil, "\(NamespaceHosts.blocker ?? "")"))
        func fourCommandsMakeAClusterThatSurvivesItsFirstHost() async throws {
            try await withHosts(4, flags: ["--no-agents"]) { hosts in
                try hosts.installServices()
                let first = try await hosts.on("h1", "init")
                func token(after command: String) throws -> String {
                    let line = try #require(first.lines.first { $0.contains(command) }, "\(first)")
                    return String(line.split(separator: " ").last ?? "")
                }
                let (join, login) = (try token(after: "sudo coterie join "), try token(after: "coterie login "))
                #expect(first.stdout.hasPrefix("h1 at 10.20.0.11:7630 is a member"), "\(first)")
                let calls = try String(contentsOfFile: hosts.unit("h1") + "/calls", encoding: .utf8)
                #expect(calls.hasSuffix("enable coterie.service\nrestart coterie.service\n"))

                let second = try await hosts.on("h2", "join", join)
                #expect(second.stdout.hasSuffix("has 1 voter and tolerates no failure.\n"), "\(second)")
                // The laptop logs in while it can learn of two hosts only.
                try await hosts.on("h4", "login", login)
                let third = try await hosts.on("h3", "join", join)
                #expect(third.stdout.hasSuffix("has 3 voters and tolerates 1 failure.\n"), "\(third)")
                #expect(try await hosts.on("h4", "--json", "status").json()["toleratedFailures"] == 1)
                let saved = try await hosts.on("h4", "--json", "clusters").json()["logins"]?.arrayValue?.first
                #expect(saved?["addresses"] == ["10.20.0.11:7630", "10.20.0.12:7630", "10.20.0.13:7630"])
                let members = try await hosts.on("h4", "--json", "members").json()["members"]?.arrayValue
                #expect(members?.map { $0["httpPort"] } == [7631, 7631, 7631], "\(members ?? [])")
                try await hosts.on("h4", "queue", "put", "t", try hosts.file("job", "kept"))

                try await hosts.tell("cut", "h1")
                let job = try await hosts.on("h4", "--json", "queue", "reserve", "t")
                #expect(try job.json()["body"] == "kept")
            }
        }

        @Test(.enabled(if: NamespaceHosts.blocker == nil, "\(NamespaceHosts.blocker ?? "")"))
        func theFirstHostJoinsAgainAfterItHasLostItsDisk() async throws {
            try await withHosts(3, flags: ["--no-agents"]) { hosts in
                try hosts.installServices()
                let line = try #require(try await hosts.on("h1", "init").lines.first { $0.contains("coterie join ") })
                for host in ["h2", "h3"] {
                    try await hosts.on(host, "join", String(line.split(separator: " ").last ?? ""))
                }
                func socket(_ host: String) -> String { "--address=unix:\(hosts.unit(host))/data/agent.sock" }
                try await hosts.on("h2", "queue", "put", "t", try hosts.file("job", "kept"), socket("h2"))
                try await hosts.service("stop", on: ["h1"])
                try FileManager.default.removeItem(atPath: hosts.unit("h1") + "/data")
                let refused = try await hosts.on("h1", "agent", code: 5)
                #expect(refused.stderr.contains("coterie join"), "\(refused)")

                let token = try await hosts.on("h2", "--json", "token", "join", socket("h2")).json()["token"]
                try await hosts.on("h1", "join", try #require(token?.stringValue))
                #expect(try await hosts.on("h1", "queue", "peek", "t", socket("h1")).stdout == "kept")
            }
        }

        /// The first host has no seed, and is the seed of the others.
        @Test(.enabled(if: NamespaceHosts.blocker == nil, "\(NamespaceHosts.blocker ?? "")"))
        func resetHostsJoinTheRestoredOne() async throws {
            try await withHosts(3, flags: ["--no-agents"]) { hosts in
                try hosts.installServices()
                let line = try #require(try await hosts.on("h1", "init").lines.first { $0.contains("coterie join ") })
                for host in ["h3", "h2"] {
                    try await hosts.on(host, "join", String(line.split(separator: " ").last ?? ""))
                }
                func socket(_ host: String) -> String { "--address=unix:\(hosts.unit(host))/data/agent.sock" }
                try await hosts.on("h2", "queue", "put", "t", try hosts.file("job", "kept"), socket("h2"))
                let backup = hosts.unit("h2") + "/backup"
                try await hosts.on("h2", "snapshot", "save", backup, socket("h2"))
                try await eventually("all hosts have stored their peers") {
                    try hosts.names.allSatisfy {
                        try String(contentsOfFile: hosts.unit($0) + "/data/peers", encoding: .utf8)
                            .split(separator: "\n").count == 3
                    }
                }
                try await hosts.service("stop", on: hosts.names)
                try await hosts.on("h2", "snapshot", "restore", backup, "--force", "--data", hosts.unit("h2") + "/data")
                try await hosts.service("start", on: ["h2"])
                for host in ["h3", "h1"] {
                    try await hosts.on(host, "reset", "--force", "--data", hosts.unit(host) + "/data")
                    try await hosts.service("start", on: [host])
                    try await eventually("\(host) has the restored job", within: 30) {
                        try await hosts.on(host, "queue", "peek", "t", "--timeout=2s", socket(host)).stdout == "kept"
                    }
                }

                try await hosts.service("stop", on: ["h3"])
                try await hosts.on("h3", "reset", "--force", "--data", hosts.unit("h3") + "/data")
                #expect(try await hosts.on("h3", "init").stdout.contains("which has 1 voter"))
            }
        }

        @Test(.enabled(if: NamespaceHosts.blocker == nil, "\(NamespaceHosts.blocker ?? "")"))
        func addressesFollowTheRouteAndLoopbackIsExplained() async throws {
            try await withHosts(2, flags: ["--no-agents"]) { hosts in
                let key = hosts.directory + "/key"
                #expect(try await hosts.run(["keygen", key]).code == 0)
                func agent(_ host: String, _ name: String, _ flags: String...) throws -> ChildProgram {
                    let data = "\(hosts.directory)/\(name)"
                    return try hosts.launch(
                        on: host, ["coterie", "agent", "--name", name, "--data", data, "--key", key] + flags)
                }
                _ = try agent("h1", "seed", "--bind", "10.20.0.11")
                let routed = try agent("h2", "routed", "--join", "10.20.0.11")
                let hidden = try agent(
                    "h2", "hidden", "--join", "10.20.0.11", "--bind", "0.0.0.0:7640", "--advertise", "127.0.1.1:7640")
                try await hosts.untilExplained(hidden, data: hosts.directory + "/hidden", "advertises 127.0.1.1:7640")
                try await eventually("the node without --bind is a member") {
                    let address = "unix:\(hosts.directory)/routed/agent.sock"
                    let status = try await hosts.run(["--json", "status", "--address", address]).json()
                    return status["leader"]?["name"] == "seed" && status["joining"] == .null
                }
                #expect(routed.output.contains("10.20.0.12:7630"))
            }
        }

        /// The limit of a user namespace concerns only the processes inside it.
        @Test(.enabled(if: Programs.canRunPods, "pods need root and namespaces"))
        func upNamesTheRemedyWhenPodsCannotStart() async throws {
            try await withBench { bench in
                let script = """
                    for kind in user pid; do echo 0 >/proc/sys/user/max_${kind}_namespaces || exit; done
                    coterie up --detach --nodes 1 --data \(bench.directory)/c && coterie down
                    """
                let outcome = try await bench.run(
                    program: try #require(Programs.find("unshare")),
                    ["--map-root-user", "--net", "sh", "-c", "ip link set lo up\n" + script])
                #expect(
                    outcome.code == 0 && outcome.stderr.contains("raise the sysctl user.max_user_namespaces"),
                    "\(outcome)")
            }
        }

        /// Nothing but a trial tells that ramfs cannot hold images.
        @Test(.enabled(if: Programs.canRunPods, "pods need root and namespaces"))
        func upAndDoctorStartAPodFromAnImage() async throws {
            try await withBench { bench in
                let script = """
                    mount -t ramfs ramfs tmp && ip link set lo up || exit
                    coterie up --detach --nodes 1 --data tmp/c >/dev/null && coterie down >/dev/null
                    mount --bind home /var/lib && coterie doctor | grep ^images && ls -A home | grep -c trial
                    mount --bind tmp /var/lib && coterie doctor | grep ^images
                    """
                let outcome = try await bench.run(
                    program: try #require(Programs.find("unshare")), ["--mount", "--net", "sh", "-c", script])
                let remedy = "choose a directory on a local ext4"
                #expect(outcome.stderr.contains("not from images") && outcome.stderr.contains(remedy), "\(outcome)")
                try #require(outcome.lines.count == 3, "\(outcome)")
                #expect(outcome.lines[0].contains("a trial pod ran") && outcome.lines[1] == "0", "\(outcome)")
                #expect(outcome.lines[2].contains(remedy), "\(outcome)")
            }
        }

        @Test func everyFailedJoinSaysWhy() async throws {
            try await withCluster(1) { cluster in
                let other = cluster.directory + "/other.key"
                try await cluster.ok(["keygen", other])
                let (seed, closed) = (cluster.nodes[0].address, "127.0.0.1:\(try PortHolder.freePort())")
                let cases = [
                    ("different cluster keys", ["--key", other, "--join", seed]),
                    ("belongs to the cluster coterie", ["--key", cluster.keyFile, "--join", seed, "--cluster", "x"]),
                    ("no cluster answers at \(closed)", ["--key", cluster.keyFile, "--join", closed]),
                    ("1 of 3 are present", ["--key", cluster.keyFile, "--expect", "3"]),
                ]
                let agents = try cases.indices.map { index in
                    let own = [
                        "--name", "a\(index)", "--data", "\(cluster.directory)/a\(index)", "--bind", "127.0.0.1:0",
                    ]
                    return try cluster.start(["agent"] + own + cases[index].1)
                }
                for (index, agent) in agents.enumerated() {
                    try await cluster.untilExplained(agent, data: "\(cluster.directory)/a\(index)", cases[index].0)
                }
                #expect(!cluster.nodes[0].process.errors.contains("cannot join"))
            }
        }

        @Test func tokensGrantWhatTheySayUntilTheyAreRevoked() async throws {
            try await withCluster(1) { cluster in
                func run(_ words: [String], input: String? = nil, code: Int32 = 0) async throws -> Outcome {
                    let outcome = try await cluster.run(words, input: input)
                    #expect(outcome.code == code, "\(outcome)")
                    return outcome
                }
                let brief = try await cluster.json(["token", "login", "--expires", "1s"])["token"]?.stringValue ?? ""
                let reader = try await cluster.ok(["token", "login", "--role", "reader"]).stdout
                let admin = try await cluster.ok(["token", "login", "--role", "admin"]).stdout
                let join = try await cluster.json(["token", "join"])
                let config = try cluster.file("agent.yaml", "queue-memory: 9MiB\ntag: {zone: a}\ncluster: old\n")
                let host = [
                    "--config", config, "--data", cluster.directory + "/new", "--advertise",
                    "127.0.0.1:\(try PortHolder.freePort())",
                ]

                _ = try await run(["login", "--name", "boss", "-"], input: admin)
                #expect(try await run(["token", "join"], code: 5).stderr.contains("cannot make a join token"))
                _ = try await run(["login", "--name", "guest", "-"], input: reader)
                _ = try await run(["queue", "put", "t"], input: "x", code: 5)
                _ = try await run(["use", "boss"])
                let library = try await cluster.run(program: Programs.directory + "/invoices", [])
                #expect(library.lines.last == "no invoices are left", "\(library)")
                // Another prefix does not make a login token a join token.
                let renamed = admin.replacing("coterie-login-", with: "coterie-join-")
                let refused = try await run(["join", "-", "--name", "new"] + host, input: renamed, code: 5)
                #expect(!FileManager.default.fileExists(atPath: cluster.directory + "/new"), "\(refused)")

                let token = join["token"]?.stringValue ?? ""
                #expect(try await run(["join", token, "--name", "n0"] + host, code: 1).stderr.contains("--name"))
                // No service uses this file.
                let manual = try await run(["join", token, "--name", "new"] + host)
                #expect(manual.stdout.contains("    coterie agent --config \(config)\n"), "\(manual)")
                _ = try cluster.start(["agent", "--config", config])
                try await eventually("the node has joined, with its settings") {
                    let members = try await cluster.json(["members"])["members"]?.arrayValue ?? []
                    return members.contains { $0["role"] == "learner" && $0["tags"] == ["zone": "a"] }
                }

                _ = try await run(["credential", "revoke", join["id"]?.stringValue ?? ""])
                #expect(try await run(["join", token] + host, code: 5).stderr.contains("revoked"))
                #expect(try await run(["login", brief], code: 5).stderr.contains("expired"))
                _ = try await run(["logout", "boss"])
                _ = try await run(["use", "boss"], code: 4)
            }
        }
    }
}
