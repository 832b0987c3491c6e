// Finds the earlier stages of a pipeline that go on after its last stage was cancelled.
import Client
import Model
import Protocol
import Wire

enum EarlierStages {
    /// The most jobs that are looked up, because the user is waiting for the command to end.
    private static let limit: Int = 32

    /// A message with the commands that cancel the running stages before this job; nil if there are none.
    static func stillRunning(before id: String, _ client: ClusterClient) async -> String? {
        var stages: [String] = [id]
        var next: Int = 0
        while next < min(stages.count, limit), let document = try? await client.query(.gather(stages[next])) {
            for source in document.list("sources") where source["state"] == "running" {
                if !stages.contains(source.string("id")) { stages.append(source.string("id")) }
            }
            next += 1
        }
        let running: ArraySlice<String> = stages.dropFirst()
        guard !running.isEmpty else { return nil }
        return (running.count == 1 ? "an earlier stage still runs; stop it" : "earlier stages still run; stop them")
            + " with: " + running.map { "coterie gather cancel \($0)" }.joined(separator: "; ")
    }
}
