import Client
import Model
import Testing

@Suite struct AddressLookupTests {
    @Test func aListMayHaveNamesAndSockets() throws {
        let given = try GivenAddresses("127.0.0.1:7630,localhost:7640,unix:/run/a.sock", origin: "COTERIE_ADDRESS")
        let addresses = try given.lookUp()
        // The name may stand for an address of IPv6, too.
        #expect(addresses.map(\.port).filter { $0 != 7640 } == [7630, 0])
        #expect(addresses.contains(.loopback(port: 7640)))
        let isLocal = addresses.allSatisfy(\.isLoopback)
        #expect(isLocal)
        #expect(given.hasNames)
        let numbers = try GivenAddresses("127.0.0.1:7630", origin: "COTERIE_ADDRESS")
        #expect(!numbers.hasNames)
    }

    @Test func oneNameMayBeUnknownIfOthersAreNot() throws {
        let some = try GivenAddresses("gone.invalid:1,127.0.0.1:7630", origin: "--address")
        let found = try some.lookUp()
        #expect(found == [.loopback(port: 7630)])
        let none = try GivenAddresses("gone.invalid:1", origin: "--address")
        let error = #expect(throws: CoterieError.self) { try none.lookUp() }
        #expect(error?.message.hasPrefix("--address: the name gone.invalid cannot be resolved") == true)
    }

    @Test(arguments: [
        (",", "COTERIE_ADDRESS is empty"), ("host", "COTERIE_ADDRESS: host is not an address"),
        ("a:b:1", "COTERIE_ADDRESS: a:b:1 is not an address"),
        ("unix:", "COTERIE_ADDRESS: unix: has no path, or one longer than 107 bytes"),
    ])
    func aMistakeIsToldWithItsPlace(text: String, message: String) {
        let error = #expect(throws: CoterieError.self) { try GivenAddresses(text, origin: "COTERIE_ADDRESS") }
        #expect(error == CoterieError(.badInput, message, hint: "use HOST:PORT or unix:PATH"))
    }
}
