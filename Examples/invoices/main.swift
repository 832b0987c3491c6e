// Writes the invoices of a month. Start as many copies as you like, on any hosts of the cluster: one of them gives out the
// work, and all of them do it. If a copy dies, the others finish its part.
import CoterieClient
import Glibc

/// One copy at a time is the leader. A job with a key is put only once, even if a later leader starts again.
func giveOutWork(_ cluster: Cluster, customers: Int) async throws {
    try await cluster.election("invoices").lead { leadership in
        print("this copy leads, with token \(leadership.token)")
        for number in 1...customers {
            try await cluster.queue("invoices").put("customer \(number)", key: "customer-\(number)")
        }
    }
}

/// A job that is not deleted, because its worker died, is handed out again.
func work(_ cluster: Cluster) async throws {
    while let job = try await cluster.queue("invoices").reserve(wait: .seconds(2)) {
        print("invoice for \(job.text)")
        try await job.delete()
    }
}

do {
    let cluster = try await Cluster.connect()
    try await giveOutWork(cluster, customers: 5)
    try await work(cluster)
    print("no invoices are left")
    await cluster.close()
} catch {
    print("invoices: \(error)")
    exit(1)
}
