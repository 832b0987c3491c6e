// Looks up the earlier stages of a pipeline for the client of its last stage.
import Client
import CommandKit
import Model
import Protocol
import Wire

final class EarlierStages {
    /// The most jobs that are looked up, because the user is waiting.
    private static let limit: Int = 32

    private let id: String
    private let client: ClusterClient
    /// The documents of stages that have succeeded, which are not read again.
    private var finished: [String: JSONValue] = [:]

    init(before id: String, _ client: ClusterClient) {
        self.id = id
        self.client = client
    }

    /// The documents of the pipeline, each stage after its sources, and so the last stage last. Leaves out stages that
    /// were deleted or cannot be read.
    func documents() async -> [JSONValue] {
        var seen: Set<String> = []
        var found: [JSONValue] = []
        await visit(id, seen: &seen, found: &found)
        return found
    }

    private func visit(_ id: String, seen: inout Set<String>, found: inout [JSONValue]) async {
        guard seen.count < EarlierStages.limit, seen.insert(id).inserted else { return }
        var known: JSONValue? = finished[id]
        if known == nil { known = try? await client.query(.gather(id)) }
        guard let document = known else { return }
        if document["state"] == "succeeded" { finished[id] = document }
        for source in document.list("sources") where source["state"] != "deleted" {
            await visit(source.string("id"), seen: &seen, found: &found)
        }
        found.append(document)
    }

    /// A message with the commands that cancel the running stages before this job; nil if there are none.
    func stillRunning() async -> String? {
        let running: [String] = await documents().dropLast().filter { !GatherText.isOver($0) }.map { $0.string("id") }
            .reversed()
        guard !running.isEmpty else { return nil }
        return (running.count == 1 ? "an earlier stage still runs; stop it" : "earlier stages still run; stop them")
            + " with: " + running.map { "coterie gather cancel \($0)" }.joined(separator: "; ")
    }
}
