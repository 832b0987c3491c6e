// The size of the cluster, as clients need it to split a job's input into shards.
import ScatterJobs

extension NodeCore {
    /// The total number of slots (shards that can run at a time) of all members. Members that are down count too, so
    /// that the default sharder splits an input in the same way each time.
    package var clusterSlots: Int {
        let nodes: [ScatterNode] = scatterNodes.map { ScatterNode($0.view, isPresent: true, machine: $0.machine) }
        return Dictionary(grouping: nodes, by: \.machine).values.reduce(0) { sum, sharing in
            sharing.reduce(sum) { $0 + $1.slots(among: sharing) }
        }
    }
}
