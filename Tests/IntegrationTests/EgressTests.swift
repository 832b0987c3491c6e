// The way out of pods, between hosts that are network namespaces: the pods run on h1 (10.20.0.11), and h2 (10.20.0.12) is the world.
import Foundation
import TestSupport
import Testing

extension Integration {
    @Suite(
        .enabled(
            if: Programs.canRunPods && NamespaceHosts.blocker == nil && access("/dev/net/tun", W_OK) == 0
                && Programs.python() == "/usr/bin/python3",
            "the way out is tested with root, network name spaces, /dev/net/tun, and the system's own python3"))
    struct Egress {
        /// On all addresses of a host: port 7000 sends back what it gets, and port 53 says that every name is h2.
        private static let server = #"""
            import socket, socketserver, threading
            class Stream(socketserver.BaseRequestHandler):
                def handle(self):
                    while data := self.request.recv(1 << 16): self.request.sendall(data)
            class Datagram(socketserver.BaseRequestHandler):
                def handle(self): self.request[1].sendto(self.request[0], self.client_address)
            class Names(socketserver.BaseRequestHandler):
                def handle(self):
                    question = self.request[0]
                    answer = question[:2] + bytes.fromhex("81800001000100000000") + question[12:] + bytes.fromhex("c00c000100010000003c00040a14000c")
                    self.request[1].sendto(answer, self.client_address)
            for server in (socketserver.ThreadingTCPServer(("", 7000), Stream), socketserver.UDPServer(("", 7000), Datagram),
                           socketserver.UDPServer(("127.0.0.53", 53), Names)):
                threading.Thread(target=server.serve_forever).start()
            print("listening", flush=True)
            """#

        /// Prints the arguments, each KIND:HOST:PORT, that can be reached. The kind `device` passes by the pod's routes.
        private static let client = #"""
            import os, socket, sys, threading
            def reaches(kind, host, port):
                own = socket.socket(type=socket.SOCK_DGRAM if kind == "udp" else socket.SOCK_STREAM)
                own.settimeout(1 if kind == "device" else 20)
                own.setsockopt(socket.SOL_SOCKET, socket.SO_BROADCAST, 1)
                if kind == "device": own.setsockopt(socket.SOL_SOCKET, socket.SO_BINDTODEVICE, b"eth0")
                own.connect((host, int(port)))
                if kind == "udp": return own.send(b"x") and own.recv(9) == b"x"
                if kind != "bulk": return True
                data = os.urandom(20 << 20)
                threading.Thread(target=lambda: (own.sendall(data), own.shutdown(socket.SHUT_WR))).start()
                return own.makefile("rb").read() == data
            for target in sys.argv[1:]:
                try:
                    if reaches(*target.split(":")): print(target)
                except TimeoutError:
                    if not target.startswith("device"): print(target, "timed out")
                except OSError: pass
            """#

        private static let reachable = ["bulk:10.20.0.12:7000", "udp:10.20.0.12:7000", "tcp:10.20.0.11:7000"]
        private static let loopback = [
            "tcp:127.0.0.1:7000", "device:127.0.0.1:7000", "tcp:192.0.0.1:7000", "udp:192.0.0.1:7000",
            "tcp:192.0.0.3:7000",
            "udp:192.0.0.3:7000",
        ]

        private func withServers(_ flag: String, _ body: (NamespaceHosts) async throws -> Void) async throws {
            try await withHosts(2, flags: [flag]) { hosts in
                for host in hosts.names {
                    let server = try hosts.launch(on: host, ["/usr/bin/python3", "-c", Self.server])
                    try await eventually("the server of \(host) listens") { server.output == "listening\n" }
                }
                try await body(hosts)
            }
        }

        private func pod(_ name: String, egress: String = "all", _ command: [String], _ spec: String) throws -> String {
            """
            apiVersion: v1
            kind: Pod
            metadata: {name: \(name), annotations: {coterie.internal/egress: \(egress)}}
            spec:
              \(spec)
              terminationGracePeriodSeconds: 1
              containers: [{name: app, image: localhost/host, command: \(String(decoding: try JSONEncoder().encode(command), as: UTF8.self))}]
            ---

            """
        }

        @Test func aPodReachesWhatItsNodeReachesExceptItsLoopbackAndTheClustersPorts() async throws {
            try await withServers("--keep-pods") { hosts in
                @discardableResult func coterie(_ words: [String]) async throws -> [String] {
                    let outcome = try await hosts.run(words, extra: ["COTERIE_ADDRESS": hosts.socket("h1")])
                    guard outcome.code == 0 else { throw TestFailure("\(outcome)") }
                    return outcome.lines
                }
                func reached(by pod: String, _ targets: [String]) async throws -> [String] {
                    try await coterie(["exec", pod, "--", "/usr/bin/python3", "-c", Self.client] + targets)
                }
                func gateways() -> [Int32] {
                    ProcessTable.processes(naming: hosts.directory).filter {
                        (try? String(contentsOfFile: "/proc/\($0)/comm", encoding: .utf8)) == "coterie-gateway\n"
                    }
                }
                let manifest =
                    try pod("open", ["sleep", "1000"], "nodeName: h1")
                    + pod("shut", egress: "none", ["sleep", "1000"], "nodeName: h1")
                    + "{apiVersion: v1, kind: Service, metadata: {name: db}, spec: {type: ExternalName, externalName: 10.20.0.12}}"
                try await coterie(["apply", "-f", try hosts.file("pods.yaml", manifest), "--wait"])
                try await eventually("the pod knows the Service") {
                    try await coterie(["exec", "open", "--", "cat", "/etc/hosts"]).contains {
                        $0.hasPrefix("10.20.0.12 db ")
                    }
                }
                #expect(gateways().isEmpty, "a pod that sends nothing needs no gateway")
                let open = Self.reachable + ["tcp:db:7000"]
                let all = open + Self.loopback + ["tcp:10.20.0.11:7630", "tcp:10.20.0.12:7630", "udp:10.20.0.12:7630"]
                #expect(try await reached(by: "open", all) == open)
                #expect(try await reached(by: "shut", all) == [])

                let gateway = try #require(gateways().first)
                let status = try String(contentsOfFile: "/proc/\(gateway)/status", encoding: .utf8)
                #expect(status.contains("CapEff:\t0000000000000000") && !status.contains("Uid:\t0\t"))
                #expect(
                    try FileManager.default.contentsOfDirectory(atPath: "/proc/\(gateway)/root").sorted() == [
                        "closed", "etc",
                    ])

                try await hosts.tell("kill", "h1")
                try await hosts.tell("start", "h1")
                try await eventually("the next agent has the pod") { try await reached(by: "open", all) == open }
                #expect(gateways() == [gateway])

                kill(gateway, SIGKILL)
                #expect(try await reached(by: "open", all) == open)
                try await coterie(["delete", "pod", "open", "shut"])
                try await eventually("the gateway ends with its pod") { gateways().isEmpty }
            }
        }

        @Test(arguments: [0, 65_534])
        func aPodUsesTheNameServerOnItsHostsLoopbackWithAndWithoutRoot(user: Int) async throws {
            try await withServers("--no-agents") { hosts in
                let open = Self.reachable + ["tcp:far.example:7000"]
                _ = try hosts.file(
                    "pod.yaml",
                    pod("once", ["/usr/bin/python3", "-c", Self.client] + open + Self.loopback, "restartPolicy: Never"))
                // The device gets the mode that it has on a booted Debian. The user may not reach the directory of the build.
                let script = """
                    cd \(hosts.directory) && chmod 755 . && chmod 777 tmp home && mkdir bin && mount --bind \(Programs.directory) bin &&
                    echo nameserver 127.0.0.53 >resolv.conf && mount --bind resolv.conf /etc/resolv.conf &&
                    mount -t tmpfs tmpfs /dev/net && mknod -m 666 /dev/net/tun c 10 200 &&
                    exec setpriv --reuid \(user) --regid \(user) --clear-groups bin/coterie run --pod pod.yaml
                    """
                let outcome = try await hosts.finish(
                    hosts.launch(on: "h1", ["unshare", "--mount", "sh", "-c", script]))
                #expect(outcome.lines == open.map { "[app] " + $0 }, "\(outcome)")
            }
        }
    }
}
