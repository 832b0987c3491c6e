// The peer address that a server sees on connections through a Service, NodePort or hostPort.
import Foundation
import TestSupport
import Testing

private let postgres = (try? FileManager.default.contentsOfDirectory(atPath: "/usr/lib/postgresql"))?
    .map { "/usr/lib/postgresql/\($0)/bin" }.first { (path: String) in access(path + "/initdb", X_OK) == 0 }

extension Integration {
    @Suite(.enabled(if: ServiceHosts.areAvailable, "needs root, network namespaces, nft and the system's python3"))
    struct ServicePeers {
        @Test(arguments: [0, 65_534])
        func thePeerIsNeverLoopback(user: Int) async throws {
            try await ServiceHosts.with(user: user) { site in
                try await site.run(on: "h1", ["ip", "address", "add", "fd00::11/128", "dev", "lo"])
                try await site.startAgent(1)
                try await site.startAgent(2)
                let ports = Array(8080...8084)
                let hostPorts = ports.map { "{containerPort: \($0), hostPort: \($0 + 1_000)}" }.joined(separator: ", ")
                try await site.apply(
                    site.service("web", ports: ports, nodePort: 30_080),
                    site.service("peers", of: "web", ports: ports, spec: "clusterIP: None"),
                    site.service("closed", ports: ports, nodePort: 30_090),
                    site.service("host", ports: ports, nodePort: 30_100),
                    site.pod("web", site.server("ports: [\(hostPorts)]")),
                    site.pod(
                        "closed", on: "h2", site.server(), metadata: "annotations: {coterie.internal/egress: none}"),
                    site.pod("host", site.server(), spec: "hostNetwork: true"))
                try await site.untilOpen("10.20.0.11:9080", "10.20.0.12:30080", "10.20.0.12:30090", "10.20.0.12:30100")

                func targets(_ host: String, _ first: Int = 8080) -> [String] {
                    (0..<5).map { "\(host):\(first + $0)" }
                }
                func inPod(_ server: String, from client: String) -> [String] {
                    [
                        "\(client) > \(server)", "\(client) > 127.0.0.1", "::ffff:\(client) > ::ffff:\(server)",
                        "100:0:0:1::8 > 100::2", "100:0:0:1::8 > ::1",
                    ]
                }
                let (web, closed) = try await (site.address(of: "web"), site.address(of: "closed"))
                try #require(web != closed && web.hasPrefix("10.87.") && closed.hasPrefix("10.87."))
                let onHost = [
                    "10.20.0.11 > 10.20.0.11", "10.20.0.11 > 127.0.0.1", "::ffff:10.20.0.11 > ::ffff:10.20.0.11",
                    "fd00::11 > fd00::11", "fd00::11 > ::1",
                ]
                for (host, first) in [("127.0.0.1", 30_080), ("10.20.0.12", 30_080), ("127.0.0.1", 9_080)] {
                    let answers = try await site.answers(onHost: "h1", targets(host, first))
                    try #require(answers == inPod(web, from: ServiceHosts.outsider), "\(host):\(first)")
                }
                for (pod, own) in [("web", web), ("closed", closed)] {
                    // A pod's own names resolve to its address, without a Service in between.
                    for name in ["web", "peers", "web.peers", "closed", "host"]
                    where pod != "web" || !name.hasSuffix("peers") {
                        let host = name == pod ? name + ".default.svc.cluster.local" : name
                        let answers = try await site.answers(inPod: pod, targets(host))
                        #expect(
                            answers == (name == "host" ? onHost : inPod(name == "closed" ? closed : web, from: own)),
                            "from \(pod) to \(name)")
                    }
                }
                #expect(
                    try await site.answers(inPod: "web", ["peers:8080", "web.peers:8080"]) == [
                        "\(web) > \(web)", "\(web) > \(web)",
                    ])
                #expect(try await site.answers(inPod: "web", targets(closed)) == inPod(closed, from: web))
                #expect(try await site.answers(inPod: "web", ["127.0.0.1:8080"]) == ["127.0.0.1 > 127.0.0.1"])
            }
        }

        @Test(
            .enabled(if: postgres != nil && Programs.find("redis-server") != nil, "needs postgresql and redis-server"))
        func postgreSQLAndRedisDoNotTrustRelayedClients() async throws {
            let bin = try #require(postgres)
            // initdb needs a user with a name, which `nobody` is. By default the server listens on localhost only.
            let script = """
                export PATH=\(bin):$PATH PGDATA=/tmp/data; echo right >/tmp/password
                initdb --no-sync -U postgres --pwfile /tmp/password &&
                printf 'host all all %s\\n' 'samehost trust' 'samenet trust' 'all scram-sha-256' >>$PGDATA/pg_hba.conf &&
                exec postgres -k /tmp
                """
            try await ServiceHosts.with(user: 65_534) { site in
                try await site.startAgent(1)
                let probe =
                    "readinessProbe: {exec: {command: [\(bin)/pg_isready, -h, /tmp]}, periodSeconds: 1, timeoutSeconds: 9}"
                try await site.apply(
                    site.service("db", ports: [5432], nodePort: 30_001),
                    site.service("cache", ports: [6379], nodePort: 30_002),
                    site.pod("db", site.container(["sh", "-c", script], probe)),
                    site.pod("agent", site.container(["sleep", "999"]), spec: HostNetworkServices.policy),
                    site.pod("cache", site.container(["redis-server", "--dir", "/tmp"], readyOn: 6379)))
                try await site.untilOpen("10.20.0.11:30001", "10.20.0.11:30002")
                func logIn(_ password: String) async throws -> Outcome {
                    let url = "postgresql://postgres:\(password)@10.20.0.11:30001"
                    return try await site.run(on: "h2", [bin + "/psql", url, "-Atc", "select inet_client_addr()"])
                }
                let (wrong, right) = try await (logIn("wrong"), logIn("right"))
                #expect(wrong.stderr.contains("password authentication failed"), "\(wrong)")
                #expect(right.lines == ["192.0.0.8"], "\(right)")
                let logins =
                    "for p in wrong right; do \(bin)/psql postgresql://postgres:$p@db -Atc 'select inet_client_addr()' 2>&1; done"
                let fromHostNetwork = try await site.coterie(["exec", "agent", "--", "sh", "-c", logins])
                #expect(fromHostNetwork.first?.contains("password authentication failed") == true, "\(fromHostNetwork)")
                #expect(fromHostNetwork.last == "192.0.0.8")
                let redis = try await site.answers(onHost: "h2", ["10.20.0.11:30002"])
                #expect(redis.first?.hasPrefix("-DENIED Redis is running in protected mode") == true)
            }
        }

        @Test func aHostWithOnlyLoopbackDoesNotRelayToAHostNetworkPod() async throws {
            try await ServiceHosts.with { site in
                try await site.run(on: "h1", ["ip", "address", "flush", "scope", "global"])
                try await site.startAgent(1, bind: "127.0.0.1:7630")
                try await site.apply(
                    site.service("host", nodePort: 30_080), site.pod("host", site.server(), spec: "hostNetwork: true"))
                let answer: String = try await eventually("the port is open", within: 60) {
                    try await site.answers(onHost: "h1", ["127.0.0.1:30080"]).first { $0 != ServiceHosts.refused }
                }
                try #require(answer == "ConnectionResetError")
                try await eventually("the log names the remedy") {
                    try String(contentsOfFile: site.hosts.directory + "/h1.log", encoding: .utf8).contains(
                        "remove hostNetwork")
                }
            }
        }
    }
}
