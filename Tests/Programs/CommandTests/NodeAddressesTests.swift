import Model
import Testing

@testable import CommandKit

@Suite struct NodeAddressesTests {
    @Test func theDefaultPortIsAddedToHostsOnly() {
        let cases = [
            "h": "h:7630", "10.0.0.1": "10.0.0.1:7630", "fd00::1": "[fd00::1]:7630", "[::1]": "[::1]:7630",
            "h:1": "h:1", "[::1]:1": "[::1]:1", "unix:/a": "unix:/a", "7630": "7630", "": "",
        ]
        for (given, wanted) in cases { #expect(NodeAddresses.withPort(given) == wanted) }
    }

    private func choose(_ bind: String?, _ advertise: String?, isName: Bool = false, hasRoute: Bool = true) -> String {
        let chosen = NodeAddresses.choose(
            bind: bind.flatMap { SocketAddress(text: $0) }, advertise: advertise.flatMap { SocketAddress(text: $0) },
            advertisesName: isName, route: hasRoute ? .v4(0x0A00_0002) : nil)
        return "\(chosen.bind) \(chosen.advertise ?? chosen.bind)"
    }

    @Test func whatIsNotGivenFollowsTheRouteToTheSeed() {
        #expect(choose(nil, nil) == "10.0.0.2:7630 10.0.0.2:7630")
        #expect(choose("0.0.0.0:9", nil) == "0.0.0.0:9 10.0.0.2:9")
        #expect(choose("0.0.0.0:9", "127.0.1.1:9", isName: true) == "0.0.0.0:9 10.0.0.2:9")
        #expect(choose(nil, "192.0.2.1:9") == "10.0.0.2:9 192.0.2.1:9")
    }

    @Test func whatIsGivenStays() {
        #expect(choose(nil, nil, hasRoute: false) == "127.0.0.1:7630 127.0.0.1:7630")
        #expect(choose("127.0.0.1:9", nil) == "127.0.0.1:9 127.0.0.1:9")
        #expect(choose("127.0.0.1:9", "127.0.0.1:9", isName: true) == "127.0.0.1:9 127.0.0.1:9")
        #expect(choose("0.0.0.0:9", "127.0.1.1:9") == "0.0.0.0:9 127.0.1.1:9")
    }
}
