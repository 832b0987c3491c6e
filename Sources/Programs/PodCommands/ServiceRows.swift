// Services on the command line.
import CommandKit
import Wire

enum ServiceRows {
    private static func ports(_ service: JSONValue) -> String {
        (service["spec"]?.list("ports") ?? []).map { port in
            port.cell("port") + (port["nodePort"] == nil ? "" : ":" + port.cell("nodePort"))
        }.joined(separator: ",")
    }
    private static func address(_ service: JSONValue) -> String {
        (service["spec"]?["clusterIP"] ?? service["spec"]?["externalName"])?.stringValue ?? ""
    }
    private static func pods(_ service: JSONValue) -> [String] {
        (service["status"]?.list("endpoints") ?? []).map { $0.string("pod") }
    }
    private static func age(_ service: JSONValue) -> String {
        service["metadata"]?["creationTimestamp"]?.stringValue.flatMap(ago) ?? "-"
    }

    static func table(_ services: [JSONValue]) -> String {
        var table = Table("NAME", "TYPE", "ADDRESS", "PORTS", "READY PODS", "AGE")
        for service in services {
            table.add(
                service["metadata"]?.string("name") ?? "", service["spec"]?.string("type") ?? "",
                address(service), ports(service), "\(pods(service).count)", age(service))
        }
        return table.text()
    }

    /// The description for `coterie describe`.
    static func text(_ service: JSONValue) -> String {
        var table = Table("name", service["metadata"]?.string("name") ?? "")
        table.add("type", service["spec"]?.string("type") ?? "")
        table.add("address", address(service))
        table.add("ports", ports(service))
        table.add("selector", service["spec"]?.cell("selector") ?? "")
        table.add("ready pods", pods(service).isEmpty ? "none" : pods(service).joined(separator: ", "))
        table.add("age", age(service))
        return table.text()
    }
}
