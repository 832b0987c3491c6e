// The web page of the console. Its files are in Sources/Programs/CConsolePage/Page, and in this program as bytes.
import CConsolePage
import Wire

enum ConsolePage {
    static func file(_ name: String) -> HTTPResponse? {
        guard let file = coterie_page_file(name)?.pointee else { return nil }
        return HTTPResponse(
            type: String(cString: file.type), body: Array(UnsafeBufferPointer(start: file.bytes, count: file.count)))
    }

    /// The page's Content-Security-Policy: it may run only its own scripts, and connect only to the consoles of this
    /// cluster.
    static func policy(for request: HTTPRequest, members: [JSONValue]) -> String {
        let authority = request.header("host") ?? ""
        // Only host names and IPv4 addresses are allowed, because a policy cannot name an IPv6 address.
        let host = String(authority.prefix { $0 != ":" })
        var hosts = [host]
        if !["localhost", "127.0.0.1"].contains(host) {
            for member in members {
                let address = member["address"]?.stringValue ?? ""
                hosts.append(String(address.prefix { $0 != ":" }))
            }
        }
        var consoles = ""
        for host in Set(hosts).sorted() where isPlain(host) { consoles += " http://\(host):* https://\(host):*" }
        return "default-src 'none'; script-src 'self'; style-src 'self'; img-src data:; connect-src 'self'\(consoles); "
            + "base-uri 'none'; form-action 'none'; frame-ancestors 'none'"
    }

    private static func isPlain(_ host: String) -> Bool {
        !host.isEmpty
            && host.utf8.allSatisfy { (48...57).contains($0) || (97...122).contains($0 | 32) || $0 == 45 || $0 == 46 }
    }
}
