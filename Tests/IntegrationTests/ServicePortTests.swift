// When the ports of Services and nodes accept connections, and when they refuse the handshake.
import Foundation
import TestSupport
import Testing

extension Integration {
    @Suite(.enabled(if: ServiceHosts.areAvailable, "needs root, network namespaces, nft and the system's python3"))
    struct ServicePorts {
        private let refused = ServiceHosts.refused
        private let outsider = ServiceHosts.outsider

        @Test(arguments: [0, 65_534])
        func onlyAPortWithAPodBehindItCompletesTheHandshake(user: Int) async throws {
            try await ServiceHosts.with(user: user) { site in
                try await site.startAgent(1)
                // More open ports than one netlink batch holds.
                let many = (0..<20).map { site.service("many\($0)", of: "client", ports: Array(8017...8080)) }
                // The client listens on the same ports itself, and must not get its own connections.
                try await site.apply(
                    many.joined(separator: "\n---\n"), site.service("web", nodePort: 30_080),
                    site.service("peers", of: "pending", spec: "clusterIP: None"),
                    site.deployment("web", replicas: 0, site.server()),
                    site.pod("client", site.server("ports: [{containerPort: 8080, hostPort: 9080}]")))
                try await site.coterie(["apply", "-f", "-"], input: site.pod("pending", on: "h2", site.server()))
                try await site.untilOpen("10.20.0.11:9080")
                func answers() async throws -> [String] {
                    let inside = try await site.answers(inPod: "client", ["web:8080"])
                    return (inside + (try await site.answers(onHost: "h2", ["10.20.0.11:30080"]))).map(
                        ServiceHosts.client(in:))
                }
                let own = try await site.address(of: "client")
                let initial = try await answers()
                try #require(initial == [refused, refused])
                #expect(
                    try await Set(site.answers(inPod: "client", (0..<20).map { "many\($0):8080" })) == [
                        "\(own) > \(own)"
                    ])
                let other = try await site.run(
                    on: "h1", ["/usr/bin/python3", "-c", "import socket; socket.create_server(('', 30080))"])
                #expect(other.stderr.contains("Address already in use"))
                for (replicas, answer) in [(1, [own, outsider]), (0, [refused, refused]), (1, [own, outsider])] {
                    try await site.coterie(["scale", "deployment/web", "--replicas", "\(replicas)"])
                    try await eventually("the answer is \(answer)", within: 60) {
                        try await answers() == answer
                    }
                }
                let absent = ["web:8082", "127.64.9.9:8080", "pending.peers:8080"]
                #expect(try await site.answers(inPod: "client", absent) == [refused, refused, refused])

                // The very first connection of a new pod is treated the same.
                let script = "head -n 1 </dev/tcp/web/8080; echo; (: </dev/tcp/web/1) 2>/dev/null; echo $?; sleep 999"
                try await site.apply(site.pod("new", site.container(["bash", "-c", script])))
                let relayed = "\(try await site.address(of: "new")) > \(try await site.address(of: "web-0"))"
                try await eventually("the new pod has both results", within: 30) {
                    try await site.coterie(["logs", "new"]) == [relayed, "1"]
                }
            }
        }

        @Test func aPodThatStartsWithTheFirstServiceDoesNotConnectToItself() async throws {
            try await ServiceHosts.with { site in
                try await site.startAgent(1)
                let script =
                    "import signal, socket; own = socket.create_server(('', 8080)); print(socket.socket().connect_ex(('web', 8080))); signal.pause()"
                try await site.apply(
                    site.service("web"), site.pod("early", site.container(["/usr/bin/python3", "-uc", script])))
                let result: String = try await eventually("the pod has a result", within: 60) {
                    try await site.coterie(["logs", "early"]).first
                }
                #expect(result == "\(ECONNREFUSED)")
            }
        }

        @Test func theLogSidecarKeepsItsLinesWhileTheCollectorHasNoPod() async throws {
            try await ServiceHosts.with { site in
                try await site.startAgent(1)
                let collector = """
                    import json, socket
                    listener = socket.create_server(("", 5170))
                    while True:
                        for line in listener.accept()[0].makefile(): print(json.loads(line)["message"], flush=True)
                    """
                try await site.apply(
                    site.service("collector", ports: [5170], nodePort: 30_080),
                    site.deployment("collector", replicas: 1, site.container(["/usr/bin/python3", "-c", collector])))
                try await site.untilOpen("10.20.0.11:30080")
                try await site.coterie(["scale", "deployment/collector", "--replicas", "0"])
                try await eventually("the collector is gone", within: 60) {
                    try await !site.coterie(["get", "pods"]).joined().contains("collector")
                }
                let sidecar = """
                    initContainers: [{name: logs, image: localhost/host, restartPolicy: Always,
                                      command: [coterie, sidecar, logs, --to, "tcp://collector:5170"]}]
                    """
                try await site.apply(
                    site.pod("counter", site.container(["sh", "-c", "seq 100; sleep 999"]), spec: sidecar))
                try await eventually("the sidecar notices the outage", within: 60) {
                    try await site.coterie(["logs", "counter", "-c", "logs"]).joined().contains("is down")
                }
                try await site.coterie(["scale", "deployment/collector", "--replicas", "1"])
                try await eventually("all lines arrive", within: 60) {
                    (try? await site.coterie(["logs", "collector-0"]))?.compactMap { Int($0) } == Array(1...100)
                }
            }
        }

        /// An agent with another address replaces the ambassador, as one of another release does.
        @Test(arguments: [0, 65_534])
        func aSingleReplicaLosesNoRequestToARolloutARestartOrANewAmbassador(user: Int) async throws {
            try await ServiceHosts.with(user: user) { site in
                var agent = try await site.startAgent(1)
                try await site.apply(
                    site.service("web", nodePort: 30_080), site.deployment("web", replicas: 1, site.server()),
                    site.pod("fixed", site.server("ports: [{containerPort: 8080, hostPort: 9080}]")))
                try await site.untilOpen("10.20.0.11:30080", "10.20.0.11:9080")
                let load = [
                    "/usr/bin/python3", "-uc",
                    "import time\nwhile True: exec('''\(ServiceHosts.client)'''); time.sleep(0.02)",
                ]
                try await site.apply(site.pod("client", site.container(load + ["web:8080"])))
                let outside = try site.hosts.launch(on: "h2", load + ["10.20.0.11:30080", "10.20.0.11:9080"])
                func rollOut() async throws {
                    try await site.coterie(["rollout", "restart", "deployment/web"])
                    try await site.coterie(["rollout", "status", "deployment/web"])
                }
                func ambassadors() -> Int {
                    ProcessTable.processes(running: "ambassador services --address " + site.hosts.socket("h1")).count
                }
                for port in [7_630, 7_640] {
                    agent.signal(SIGKILL)
                    try await agent.ended(within: 10)
                    agent = try await site.startAgent(1, bind: "10.20.0.11:\(port)")
                    try await rollOut()
                }
                try await eventually("the previous ambassador ends", within: 30) { ambassadors() == 1 }
                let own = try await site.address(of: "client")
                #expect(try await Set(site.coterie(["logs", "client"]).map(ServiceHosts.client(in:))) == [own])
                #expect(
                    Set(outside.output.split(separator: "\n").dropLast().map(ServiceHosts.client(in:))) == [outsider])
                outside.signal(SIGKILL)
                // Only the name server knows a name with a final dot.
                let found = try await site.coterie([
                    "exec", "client", "--", "getent", "ahostsv4", "web.default.svc.cluster.local.",
                ])
                #expect(found.first?.hasPrefix("127.64.0.1 ") == true)
                try await site.coterie(["scale", "deployment/web", "--replicas", "0"])
                try await eventually("the new ambassador maintains the old pod's filter", within: 30) {
                    try await site.answers(inPod: "client", ["web:8080"]) == [refused]
                }
            }
        }

        @Test func portsOpenOnIPv6AndAsSoonAsTheyAreFree() async throws {
            try await ServiceHosts.with { site in
                try await site.run(on: "h1", ["ip", "address", "add", "fd00::11/128", "dev", "lo"])
                let script =
                    "import signal, socket; held = [socket.create_server(('', p)) for p in (9080, 30080)]; print(1); signal.pause()"
                let holder = try site.hosts.launch(on: "h1", ["/usr/bin/python3", "-uc", script])
                try await eventually("the ports are taken", within: 30) { !holder.output.isEmpty }
                try await site.startAgent(1, bind: "[fd00::11]:7630")
                try await site.apply(
                    site.service("web", nodePort: 30_080),
                    site.pod("web", site.server("ports: [{containerPort: 8080, hostPort: 9080}]")))
                let relayed = "\(outsider) > \(try await site.address(of: "web"))"
                for address in ["fd00::11", "10.20.0.11"] {
                    try await eventually("the ports of \(address) answer", within: 30) {
                        try await site.answers(onHost: "h1", [address + ":30080", address + ":9080"]) == [
                            relayed, relayed,
                        ]
                    }
                    holder.signal(SIGKILL)
                }
            }
        }
    }
}
