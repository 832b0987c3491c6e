// The lines between an agent and the ambassador for Services.
import Model
import Protocol
import Testing

@Suite struct AmbassadorMessageTests {
    @Test(arguments: [
        AmbassadorMessage.keys([0, 255, 10]), .pod(key: "web-0.7.1", name: "web-0", ports: [80: 8080, 443: 8443]),
        .pod(key: "a.1.1", name: "a", ports: [:]), .podGone(key: "a.1.1"), .drain(key: "a.1.1"),
        .pod(key: "a.1.1", name: "a", ports: [80: 8080], address: CIDR(text: "10.87.1.2/16"), hasEgress: false),
        .drained(key: "a.1.1"), .connection(PodTunnel.preamble), .follow,
        .retire, .greeting(version: "1.2.3", pods: []), .greeting(version: "1", pods: ["a.1.1", "b.2.1"]),
        .port(30_000),
        .log("two words"),
    ])
    func eachMessageReadsBack(_ message: AmbassadorMessage) {
        #expect(AmbassadorMessage(message.line) == message)
        #expect(!message.line.contains("\n"))
    }

    @Test(arguments: ["", "pod", "pod a", "pod a b 80", "port", "port 70000", "keys *", "nonsense"])
    func otherLinesAreNone(_ line: String) { #expect(AmbassadorMessage(line) == nil) }

    @Test func aRequestForAPodNamesAPort() {
        let request = String(decoding: PodTunnel.request(pod: "web-0", port: 80).dropLast(), as: UTF8.self)
        #expect(PodTunnel.target(request)?.pod == "web-0" && PodTunnel.target(request)?.port == 80)
        for wrong in ["", "web-0", "web-0 0", " 80", "web-0 80 1"] { #expect(PodTunnel.target(wrong) == nil) }
    }
}
