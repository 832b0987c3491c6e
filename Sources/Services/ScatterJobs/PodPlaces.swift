// Shares each node's pod limit among credentials. A *place* is the capacity for one pod. A credential may add a pod
// only while its pod count is below a multiple of the free places, so it never gets the last places (Choudhury and
// Hahne, "Dynamic queue length thresholds", 1998).

struct PodPlaces {
    enum Purpose {
        /// A root takes two places, one for itself and one for its first leaf.
        case root
        case firstLeaf
        case furtherLeaf
    }

    private(set) var free: [Int]
    private var held: [[String: Int]]

    init(limits: [Int]) { (free, held) = (limits, Array(repeating: [:], count: limits.count)) }

    /// - Parameter owner: the credential of the pod's job; nil for a pod that belongs to no running job.
    mutating func take(at node: Int, for owner: String?) {
        free[node] -= 1
        if let owner { held[node][owner, default: 0] += 1 }
    }

    /// Whether the credential may add a pod on this node. For example, on a node with 250 places, one credential can
    /// fill 225 places with further leaves, and 240 with the roots and first leaves of new jobs.
    func allows(_ purpose: Purpose, at node: Int, for owner: String) -> Bool {
        let own: Int = held[node][owner] ?? 0
        switch purpose {
        case .root: return free[node] >= 2 && own < 24 * free[node]
        case .firstLeaf: return free[node] >= 1
        case .furtherLeaf: return own < 9 * free[node]
        }
    }

    /// Where the scheduler is likely to put a pod that names no node.
    func emptiest(of nodes: [Int]) -> Int? { nodes.max { free[$0] < free[$1] } }

    /// Takes a place on one of these nodes. Returns false if the credential may have no more there.
    mutating func take(_ purpose: Purpose, among nodes: [Int], for owner: String) -> Bool {
        guard let node = emptiest(of: nodes.filter { allows(purpose, at: $0, for: owner) }) else { return false }
        take(at: node, for: owner)
        if purpose == .root { take(at: node, for: owner) }
        return true
    }
}
