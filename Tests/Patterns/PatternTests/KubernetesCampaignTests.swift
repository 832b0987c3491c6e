// The elector's side towards Kubernetes, against answers that a real API server (1.34) gave: testdata/kubernetes/api, byte for byte.
import Client
import EventLoop
import Foundation
import Model
import Security
import Testing
import Transport
import Wire

@testable import PatternKit
@testable import LeaderElection

/// An HTTPS server that answers each request with the next recorded file.
private final class RecordedServer {
    struct Request {
        var request: HTTPRequest
        var body: JSONValue
    }

    /// In a script, stands for a request that gets no answer.
    static let silence = "silence"

    private let loop: EventLoop
    private let listener: Listener
    private var streams: [SecureStream] = []
    private var script: [String]
    private(set) var requests: [Request] = []
    let directory = TestDirectory()
    let access: KubernetesAccess

    /// `names` are those that the server's certificate has.
    init(_ loop: EventLoop, _ script: [String], names: [String] = ["IP:127.0.0.1"]) throws {
        self.loop = loop
        self.script = script
        listener = try Listener(loop: loop, bind: .loopback(port: 0))
        let address = try #require(listener.localAddress)
        access = KubernetesAccess(server: Endpoint(address), directory: directory.path, namespace: "t")
        let (certificate, key) = try CertificateAuthority(Keyring(.random())).issue(names)
        directory.append("ca.crt", String(decoding: certificate, as: UTF8.self))
        directory.append("key", String(decoding: key, as: UTF8.self))
        directory.append("token", "first\n")
        let own = try ServerCertificate(file: directory.path + "/ca.crt", keyFile: directory.path + "/key")
        listener.onConnection = { [weak self] stream in
            guard let self, let tls = try? TLSSession(role: .server, key: own) else { return stream.close() }
            serve(SecureStream(loop: loop, stream: stream, tls: tls))
        }
    }

    private func serve(_ stream: SecureStream) {
        streams.append(stream)
        var bytes: [UInt8] = []
        stream.onBytes = { [weak self, weak stream] new in
            bytes += new
            guard let self, let stream, let (head, length) = try? HTTPHead.cut(bytes, limit: 65_536),
                let count = try? head.contentLength(), bytes.count >= length + count
            else { return }
            var parser = HTTPRequestParser()
            try? parser.feed(bytes)
            let body = (try? JSONValue(parsing: bytes[length...])) ?? .null
            bytes = []
            guard let request = try? parser.next() else { return stream.close() }
            requests.append(Request(request: request, body: body))
            guard !script.isEmpty else { return }
            let name = script.removeFirst()
            if name != RecordedServer.silence { stream.write(RecordedServer.read(name)) }
        }
        stream.start()
    }

    static func read(_ name: String) -> [UInt8] {
        var root = URL(fileURLWithPath: #filePath).resolvingSymlinksInPath()
        for _ in 0..<4 { root.deleteLastPathComponent() }
        return Array((try? Data(contentsOf: root.appendingPathComponent("testdata/kubernetes/api/\(name)"))) ?? Data())
    }

    func close() {
        listener.close()
        for stream in streams { stream.close() }
    }

    var said: [String] { requests.map { "\($0.request.method) \($0.request.path)" } }
}

@Suite("Elections that Kubernetes keeps", .serialized)
struct KubernetesCampaignTests {
    private let folder = "/apis/coordination.k8s.io/v1/namespaces/t/leases"

    /// A request may take a quarter of `ttl`, which must be enough for a TLS handshake on a busy machine.
    private func campaign(_ test: TestLoop, _ server: RecordedServer, ttl: TimeSpan = .seconds(6)) -> KubernetesCampaign
    {
        KubernetesCampaign(
            loop: test.loop, access: server.access, name: "recorded", identity: ProgramIdentity(name: "pod-0"),
            unique: "u",
            ttl: ttl, seed: 1, report: test.report)
    }

    @Test func aLeaseIsMadeRenewedAndLost() throws {
        let test = try TestLoop()
        let server = try RecordedServer(test.loop, ["absent", "created", "renewed", "conflict", "held"])
        let campaign = campaign(test, server)
        defer { server.close() }
        campaign.start()
        #expect(test.run { campaign.current != nil })
        #expect(campaign.current?.holder == "pod-0")
        #expect(campaign.current?.isSelf == true)
        #expect(campaign.current?.token == 1)
        // Kubernetes replaces the token while the pod runs.
        _ = Glibc.unlink(server.directory.path + "/token")
        server.directory.append("token", "second")
        #expect(test.run { campaign.current?.isSelf == false })
        #expect(campaign.current?.holder == "pod-1")
        #expect(campaign.current?.token == 2)
        #expect(
            server.said.prefix(5) == [
                "GET \(folder)/recorded", "POST \(folder)", "PATCH \(folder)/recorded", "PATCH \(folder)/recorded",
                "GET \(folder)/recorded",
            ])
        #expect(server.requests[1].body["spec"]?["holderIdentity"] == "pod-0_u")
        #expect(server.requests[1].body["spec"]?["leaseDurationSeconds"] == 6)
        #expect(server.requests[1].request.header("authorization") == "Bearer first")
        #expect(server.requests[2].request.header("authorization") == "Bearer second")
        #expect(server.requests[2].request.header("content-type") == "application/merge-patch+json")
        let created = try JSONValue(parsing: RecordedServer.read("created").split(separator: 10).last ?? [])
        #expect(
            server.requests[2].body["metadata"] == [
                "resourceVersion": created["metadata"]?["resourceVersion"] ?? .null
            ])
        var hasStopped = false
        campaign.stop { hasStopped = true }
        #expect(test.run { hasStopped })
    }

    @Test func aSilentServerMeansDoubtInTime() throws {
        let test = try TestLoop()
        let server = try RecordedServer(test.loop, ["absent", "created"])
        let campaign = campaign(test, server)
        defer { server.close() }
        campaign.start()
        #expect(test.run { campaign.current?.isSelf == true })
        let leads = test.loop.now
        #expect(test.run { campaign.current == nil })
        #expect(test.loop.now - leads < .milliseconds(5_400))
        #expect(test.said.contains { $0.contains("unconfirmed") })
        campaign.stop {}
    }

    @Test(arguments: [("forbidden", "needs the verbs get and patch"), ("unauthorized", "Unauthorized")])
    func aRefusalIsToldOnceAlsoAfterAnotherFailure(file: String, text: String) throws {
        let test = try TestLoop()
        let server = try RecordedServer(test.loop, [RecordedServer.silence] + Array(repeating: file, count: 100))
        let campaign = campaign(test, server, ttl: .seconds(1))
        defer { server.close() }
        campaign.start()
        #expect(test.run { test.said.count > 1 })
        let asked = server.requests.count
        #expect(test.run { server.requests.count > asked + 3 })
        #expect(campaign.current == nil)
        #expect(test.said.count == 2)
        #expect(test.said.first?.contains("no answer") == true, "\(test.said)")
        #expect(test.said.last?.contains(text) == true, "\(test.said)")
        campaign.stop {}
    }

    /// Who answers at the address, but has another name in its certificate, gets no token.
    @Test func aServerOfAnotherNameLearnsNothing() throws {
        let test = try TestLoop()
        let server = try RecordedServer(test.loop, ["absent"], names: ["IP:127.0.0.2", "DNS:localhost"])
        let campaign = campaign(test, server)
        defer { server.close() }
        campaign.start()
        #expect(test.run { !test.said.isEmpty })
        #expect(test.said.first?.contains("certificate") == true, "\(test.said)")
        #expect(server.requests.isEmpty)
        campaign.stop {}
    }
}
