// Reads the cells of a table out of the document of a pod.
import Model
import Wire

package struct PodRow {
    package let document: JSONValue

    package init(document: JSONValue) {
        self.document = document
    }
    package var name: String { document["metadata"]?.string("name") ?? "" }
    package var status: JSONValue { document["status"] ?? .null }
    package var node: String { document["spec"]?["nodeName"]?.stringValue ?? "-" }
    package var owner: (kind: String, name: String)? {
        guard let owner = document["metadata"]?.list("ownerReferences").first else { return nil }
        return (owner.string("kind"), owner.string("name"))
    }

    package var containers: [JSONValue] { status.list("containerStatuses") }
    /// The number of ready containers. Sidecars count, as in `kubectl`.
    package var ready: String {
        let spec = document["spec"] ?? .null
        let sidecars = spec.list("initContainers").filter { $0["restartPolicy"] == "Always" }.map { $0.string("name") }
        let statuses = containers + status.list("initContainerStatuses").filter { sidecars.contains($0.string("name")) }
        return "\(statuses.count { $0["ready"] == .bool(true) })/\(spec.list("containers").count + sidecars.count)"
    }
    /// The time since a node started the pod.
    package var age: String { status["startTime"]?.stringValue.flatMap(ago) ?? "-" }
    package var restarts: Int64 {
        (containers + status.list("initContainerStatuses")).reduce(0) { $0 + PodRow.restarts(of: $1) }
    }
    /// The container's restarts, without those for in-place updates, which are planned.
    package static func restarts(of container: JSONValue) -> Int64 {
        container.int("restartCount") - container.int("updateCount")
    }
    /// The state as `kubectl` shows it: the reason why the pod does not run, else its phase.
    package var state: String {
        if document["metadata"]?["deletionRequested"] == .bool(true) { return "Terminating" }
        if let reason = status["reason"]?.stringValue { return reason }
        for container in containers {
            if let reason = container["state"]?["waiting"]?["reason"]?.stringValue, !reason.isEmpty,
                reason != "ContainerCreating"
            {
                return reason
            }
        }
        return status.cell("phase")
    }

    /// Why the pod is not ready, or why it has failed; empty if neither applies.
    package var reason: String {
        if status["phase"] == "Failed"
            || ["NodeNotReporting", PodStatus.unkillable].contains(status["reason"]?.stringValue)
        {
            return status.string("message")
        }
        return status.list("waiting").compactMap(\.stringValue).joined(separator: "; ")
    }

    package static func table(_ pods: [JSONValue], wide: Bool) -> String {
        var table = Table("NAME", "READY", "STATUS", "RESTARTS", "NODE", "AGE", "REASON")
        if wide {
            table = Table("NAME", "READY", "STATUS", "RESTARTS", "NODE", "AGE", "IP", "SANDBOX", "OWNER", "REASON")
        }
        for row in pods.map(PodRow.init(document:)) {
            var cells = [
                row.name, row.ready, Invocation.coloredState(row.state), "\(row.restarts)", row.node, row.age,
            ]
            if wide {
                cells += [
                    row.status.cell("podIP"), row.status.cell("sandbox"),
                    row.owner.map { "\($0.kind)/\($0.name)" } ?? "-",
                ]
            }
            // Shorten a long reason; `coterie describe` shows it in full.
            table.add(cells + [row.reason.count > 80 ? row.reason.prefix(79) + "…" : row.reason])
        }
        return table.text()
    }
}
