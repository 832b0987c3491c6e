// Decides from the hosts' answers whether `coterie up --hosts` bootstraps a cluster or resumes an existing one. It does
// no input or output.
import CommandKit
import Model

enum HostsPlan: Equatable {
    /// Bootstrap a new cluster on this host, because all hosts have answered that they have no node.
    case found(on: SSHHost)
    /// Some hosts have nodes of an existing cluster. `mark` is the random token that identifies that cluster.
    case resume(mark: String)

    struct Host {
        enum Finding: Equatable {
            case unknown
            case empty
            case node(mark: String)
        }

        var host: SSHHost
        var finding: Finding
        var isWorker: Bool = false
        /// The cluster's identifying token (`mark`) that the host had when this machine last saw it.
        var recordedMark: String?
    }

    init(_ hosts: [Host], cluster: String) throws(CoterieError) {
        func names(_ hosts: [Host]) -> String { hosts.map(\.host.destination).joined(separator: ", ") }
        func mark(_ host: Host) -> String? {
            if case .node(let mark) = host.finding { return mark }
            return host.finding == .unknown ? host.recordedMark : nil
        }
        let marked: [Host] = hosts.filter { mark($0) != nil }
        let others: [Host] = marked.filter { mark($0) != marked.first.flatMap(mark) }
        guard others.isEmpty else {
            let first: [Host] = marked.filter { mark($0) == marked.first.flatMap(mark) }
            throw CoterieError(
                .conflict, "there is one cluster \(cluster) on \(names(first)), and another on \(names(others))",
                hint: "list the hosts of only one, or choose another --name")
        }
        if let known = marked.first(where: { $0.finding != .unknown }).flatMap(mark) {
            self = .resume(mark: known)
            return
        }
        let unknown: [Host] = hosts.filter { $0.finding == .unknown }
        guard unknown.isEmpty else {
            throw CoterieError(
                .failed, "nothing was started, because of \(names(unknown))",
                hint: "a cluster is founded only if every host can take part, and none has its data")
        }
        guard let founder = hosts.first(where: { !$0.isWorker }) else {
            throw CoterieError(.badInput, "workers alone cannot form a cluster", hint: "name a host with --hosts")
        }
        self = .found(on: founder.host)
    }
}
