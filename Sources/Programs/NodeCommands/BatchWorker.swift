// `coterie join --batch`: a worker node that lasts as long as the job of a batch system.
import Client
import CommandKit
import Glibc
import Model
import NodeFiles
import Pods
import Security
import Transport
import Wire

struct BatchWorker {
    let flags: HostFlags

    /// Runs the node in this process until a signal makes it leave, and then deletes its data.
    func run(_ token: AccessToken) throws {
        guard flags.config == nil, flags.http == nil else {
            throw CoterieError(.badInput, "a worker with --batch has neither --config nor --http")
        }
        let parent: String = absolutePath(flags.data ?? environment("TMPDIR") ?? "/tmp")
        let directory: String = try makeTemporaryDirectory(prefix: parent + "/coterie-")
        defer { removeTree(directory) }
        let granted = Granted()
        try Invocation.runLoop { loop in granted.grant = try await token.redeem(loop: loop).grant }
        try makeDirectory(directory + "/keys", mode: 0o700)
        try KeyFile.write(try ClusterKey(granted: granted.grant), to: directory + "/keys/cluster.key")
        let words: [String] = try words(directory: directory, granted.grant)
        try AgentCommand.parse(words + BatchWorker.allotment(environment)).run(leavesAtEnd: true)
    }

    private func words(directory: String, _ grant: JSONValue) throws(CoterieError) -> [String] {
        let given: [SocketAddress] = try AccessToken.givenAddresses?.lookUp() ?? []
        let seeds: [SocketAddress] = given + grant.texts("addresses").compactMap { SocketAddress(text: $0) }
        // Several workers may share a host, so each has a name and a port of its own.
        let bind: SocketAddress =
            NodeAddresses.route(to: seeds).map { SocketAddress(host: $0, port: 0) } ?? .loopback(port: 0)
        let name: String = flags.name ?? "\(hostName())-\(directory.suffix(6).lowercased())"
        var words: [String] = [
            "--worker", "--name", name, "--data", directory, "--cluster", grant["cluster"]?.string("name") ?? "",
            "--pods-on-exit", "end", "--bind", flags.advertise ?? bind.description,
        ]
        words += seeds.flatMap { ["--join", $0.description] }
        if let interface = flags.interface { words += ["--interface", interface] }
        if let sandbox = flags.sandbox { words += ["--sandbox", sandbox] }
        return words + (geteuid() == 0 ? [] : ["--shared-dir", "/"])
    }

    /// The agent flags for the cores and GPUs that Slurm has allocated to the job. Slurm may not enforce these limits,
    /// in which case the agent could not detect them itself.
    static func allotment(_ variable: (String) -> String?) -> [String] {
        guard variable("COTERIE_CORES") == nil,
            let cores = variable("SLURM_CPUS_PER_TASK") ?? variable("SLURM_CPUS_ON_NODE")
        else { return [] }
        let gpus: String = variable("SLURM_STEP_GPUS") ?? variable("SLURM_JOB_GPUS") ?? "none"
        return ["--cores", cores] + gpus.split(separator: ",").flatMap { ["--gpu", String($0)] }
    }

    /// Carries the answer to the redeemed join token out of the event loop. Sendable, because the same thread writes it
    /// in the loop and reads it afterwards.
    private final class Granted: @unchecked Sendable {
        var grant: JSONValue = .null
    }
}
