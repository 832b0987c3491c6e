// The operations that show the CPU and memory use of nodes, pods and shards, and the history of the last hour.
import Protocol

extension Operation {
    static let usage: [Operation] = [
        document("usage", "CPU and memory of the nodes and their pods") { _ in .usage(UsageQuery()) },
        document("usage/{node}", "The same for one node") { .usage(UsageQuery(node: $0.name)) },
        document("history/nodes", "The last hour of the nodes") { _ in .usage(UsageQuery(.history)) },
        document("history/queues", "The last hour of the busiest queues") { _ in .queueHistory(nil) },
        document("history/queues/{queue}", "The last hour of a queue", access: .readersOrNode) {
            .queueHistory($0.name)
        },
        document("gathers/{id}/usage", "What a job has used and reserved", access: .readersOrNode) {
            .usage(UsageQuery(.gather($0.name)))
        },
        document("gathers/{id}/stderr", "The end of the running shards' standard error", access: .readersOrNode) {
            .runningErrors(gather: $0.name)
        },
    ]
}
