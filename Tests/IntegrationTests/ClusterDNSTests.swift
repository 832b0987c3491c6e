// The name server of pods and the range of their addresses, as dnspython and the C library see them.
import Foundation
import TestSupport
import Testing

extension Integration {
    @Suite(
        .enabled(
            if: ServiceHosts.areAvailable && Programs.python(with: "dns.query") == "/usr/bin/python3",
            "needs root, network namespaces, nft and python3-dnspython"))
    struct ClusterDNS {
        /// The host's name server: far.example has one address, and many.example too many for a datagram.
        /// It knows no EDNS for old.example, and ignores the size of datagrams for loud.example.
        private static let upstream = """
            import dns.flags, dns.message, dns.query, dns.rrset, socket, threading
            def answer(query, is_tcp):
                reply, name = dns.message.make_response(query), query.question[0].name
                count = {"far.example.": 1, "many.example.": 60, "old.example.": 60, "loud.example.": 60}.get(name.to_text(), 0)
                if not count: reply.set_rcode(3)
                elif name.labels[0] == b"old" and query.edns >= 0: reply.set_rcode(1)
                elif count > 1 and not is_tcp and name.labels[0] != b"loud": reply.flags |= dns.flags.TC
                elif query.question[0].rdtype == 1: reply.answer.append(dns.rrset.from_text_list(name, 9, 1, 1, [f"10.20.0.{12 + n}" for n in range(count)]))
                return reply
            udp, tcp = socket.socket(type=socket.SOCK_DGRAM), socket.create_server(("127.0.0.53", 53))
            udp.bind(("127.0.0.53", 53))
            def streams():
                while connection := tcp.accept()[0]: dns.query.send_tcp(connection, answer(dns.query.receive_tcp(connection)[0], True))
            threading.Thread(target=streams).start()
            print("listening", flush=True)
            while True:
                data, client = udp.recvfrom(999)
                udp.sendto(answer(dns.message.from_wire(data), False).to_wire(), client)
            """

        /// For each "NAME TYPE", prints the sorted records, their number if there are many, or the error. Sends garbage first.
        private static let client = """
            import dns.resolver, socket, sys
            for garbage in (b"", b"x" * 11, bytes(12), bytes(5) + b"\\1" + bytes(6) + b"\\xc0\\x0c" + bytes(4)):
                socket.socket(type=socket.SOCK_DGRAM).sendto(garbage, ("192.0.0.3", 53))
            for question in sys.argv[1:]:
                try:
                    records = sorted(map(str, dns.resolver.resolve(*question.split(), search=True, lifetime=40)))
                    print(len(records) if len(records) > 9 else ", ".join(records))
                except Exception as error: print(type(error).__name__)
            """

        /// For each "NAME SIZE VERSION" of EDNS, prints the code, EDNS version and truncation flag of the datagram that
        /// answers, and whether it fits and has all addresses.
        private static let datagramClient = """
            import dns.flags, dns.message, dns.rcode, socket, sys
            for name, size, version in map(str.split, sys.argv[1:]):
                query, udp = dns.message.make_query(name, "A"), socket.socket(type=socket.SOCK_DGRAM)
                query.use_edns(int(version), payload=int(size))
                udp.settimeout(40)
                udp.sendto(query.to_wire(), ("192.0.0.3", 53))
                reply = dns.message.from_wire(data := udp.recv(65535))
                count = sum(len(records) for records in reply.answer if records.rdtype == 1)
                print(dns.rcode.to_text(reply.rcode()), reply.edns, bool(reply.flags & dns.flags.TC), len(data) <= int(size), count == 60)
            """

        @Test func podsResolveServicesPeersAndOutsideNames() async throws {
            try await ServiceHosts.with { site in
                let upstream = try site.hosts.launch(on: "h1", ["/usr/bin/python3", "-c", Self.upstream])
                try await site.startAgent(1, flags: "--pod-network 172.30.0.0/16")
                try await eventually("the host's name server listens", within: 60) { !upstream.output.isEmpty }
                let sleeper = site.container(["sleep", "999"])
                // This pod is older than the first Service.
                try await site.apply(site.pod("early", sleeper))
                func alias(_ name: String, _ host: String) -> String {
                    "{apiVersion: v1, kind: Service, metadata: {name: \(name)}, spec: {type: ExternalName, externalName: \(host)}}"
                }
                try await site.apply(
                    site.service("web"), site.service("peers", of: "web", spec: "clusterIP: None"),
                    site.service("wide", of: "web", ports: Array(8000...8039)), alias("far", "far.example"),
                    alias("near", "web.default.svc.cluster.local"), alias("loop", "loop.default.svc.cluster.local"),
                    alias("many", "many.example"), alias("old", "old.example"),
                    alias("number", "10.20.0.12"), site.pod("web", site.server()),
                    site.pod("shut", sleeper, metadata: "annotations: {coterie.internal/egress: none}"))
                let (web, early) = try await (site.address(of: "web"), site.address(of: "early"))
                #expect(web.hasPrefix("172.30."))
                func ask(_ pod: String, _ requests: [String]) async throws -> [String] {
                    try await site.coterie(["exec", pod, "--", "/usr/bin/python3", "-c", Self.client] + requests)
                }
                try await eventually("the ready pod is listed", within: 60) {
                    try await ask("early", ["peers A"]) == [web]
                }
                let reversed = web.split(separator: ".").reversed().joined(separator: ".")
                let cases = [
                    ("web A", "127.64.0.1"), ("WEB.Default.svc.cluster.local. A", "127.64.0.1"), ("web.peers A", web),
                    ("web.default.svc.cluster.local. AAAA", "NoAnswer"), ("absent A", "NXDOMAIN"),
                    ("_p8080._tcp.peers SRV", "0 100 8080 web.peers.default.svc.cluster.local."), ("wide SRV", "40"),
                    ("\(reversed).in-addr.arpa. PTR", "web.peers.default.svc.cluster.local."),
                    ("1-2-3-4.default.pod A", "1.2.3.4"), ("kube-dns.kube-system A", "192.0.0.3"),
                    ("near A", "127.64.0.1"),
                    ("far A", "10.20.0.12"), ("number A", "10.20.0.12"),
                    ("loop.default.svc.cluster.local. A", "NoNameservers"),
                    ("far.example A", "10.20.0.12"), ("many.example A", "60"), ("many A", "60"), ("old A", "60"),
                ]
                #expect(try await ask("early", cases.map(\.0)) == cases.map(\.1))
                let many = "many.default.svc.cluster.local"
                let sizes = [
                    ("\(many) 512 -1", "NOERROR -1 True True False"), ("\(many) 700 0", "NOERROR 0 True True False"),
                    ("\(many) 4096 0", "NOERROR 0 False True True"), ("\(many) 4096 1", "BADVERS 0 False True False"),
                    ("loud.example 512 -1", "NOERROR -1 True True False"),
                ]
                let python = ["exec", "early", "--", "/usr/bin/python3", "-c", Self.datagramClient]
                #expect(try await site.coterie(python + sizes.map(\.0)) == sizes.map(\.1))
                #expect(try await site.coterie(["exec", "early", "--", "getent", "hosts", "many"]).count == 60)
                #expect(try await ask("shut", ["web A", "far.example. A"]) == ["127.64.0.1", "NoNameservers"])
                #expect(try await site.coterie(["exec", "early", "--", "getent", "hosts", "far.example"]).count == 1)

                // A pod that no Service selects is closed, and so is a port that none names.
                let answers = try await site.answers(inPod: "early", [web + ":8080", web + ":8081"])
                #expect(answers == ["\(early) > \(web)", ServiceHosts.refused])
                #expect(try await site.answers(inPod: "web", [early + ":8080"]) == [ServiceHosts.refused])

                let data = site.hosts.directory + "/other"
                let refused = try await site.run(
                    on: "h2", ["coterie", "agent", "--data", data, "--pod-network", "10.20.0.0/16"])
                #expect(
                    refused.code == 2 && refused.stderr.contains("it overlaps 10.20.0.0/24 of this host"), "\(refused)")
            }
        }
    }
}
