// Replaces the pod runtime in a pool. A pool is a one-node cluster that runs scatter jobs where it cannot create pods,
// such as inside a restricted Kubernetes pod. The root pod of a job becomes a child process, and each leaf pod is
// assigned to a long-running leaf process that has connected from outside.
import EventLoop
import Glibc
import Model
import PatternKit
import ScatterCore
import Scheduling
import Transport

package final class PoolRuntime {
    private struct Root {
        var uid: UInt64
        var process: ChildProcess
        var listener: Listener
    }

    package var onReport: ((PodReport) -> Void)?
    /// Receives a connection from a root process, with the name of the pod that the process stands for.
    package var onConnection: ((String, ByteStream) -> Void)?

    private let loop: EventLoop
    private let node: NodeID
    private let directory: String
    private let program: String
    private let beat: LoopTimer
    private var pods: [PodRecord] = []
    private var roots: [String: Root] = [:]
    /// The connected leaf processes in the order of their arrival, and the uid of the pod that each runs.
    private var leaves: [(stream: SecureStream, pod: UInt64?)] = []
    /// Pods whose end has been reported, by uid.
    private var ended: Set<UInt64> = []

    package init(loop: EventLoop, node: NodeID, directory: String, program: String) {
        self.loop = loop
        self.node = node
        self.directory = directory
        self.program = program
        beat = LoopTimer(loop: loop)
        beat.start(every: .seconds(1)) { [weak self] in
            for leaf in self?.leaves ?? [] { leaf.stream.write(GatherMessage.alive.encoded) }
            self?.explainWaits()
        }
    }

    package func assigned(_ records: [PodRecord]) {
        pods = records.filter { !$0.shouldStop && !$0.status.phase.isTerminal }
        let wanted = Set(pods.map(\.uid))
        ended.formIntersection(records.map(\.uid))
        for (name, root) in roots where !wanted.contains(root.uid) { endRoot(name) }
        for leaf in leaves where leaf.pod.map({ !wanted.contains($0) }) ?? false { drop(leaf.stream) }
        for pod in records where pod.shouldStop { report(pod, .succeeded, isGone: true) }
        for pod in pods where PoolRuntime.role(of: pod) == "root" && roots[pod.name] == nil && !ended.contains(pod.uid)
        {
            do throws(CoterieError) { try startRoot(pod) } catch { report(pod, .failed, message: error.message) }
        }
        employ()
    }

    package func serve(leaf stream: SecureStream) {
        leaves.append((stream, nil))
        stream.onBytes = { _ in }
        stream.onEnd = { [weak self, weak stream] in if let stream { self?.drop(stream) } }
        stream.onClose = { [weak self, weak stream] _ in if let stream { self?.drop(stream) } }
        employ()
    }

    package func stop() {
        beat.close()
        assigned([])
        for leaf in leaves { drop(leaf.stream) }
    }

    /// `root` or `leaf`.
    private static func role(of pod: PodRecord) -> String? { pod.spec.containers.first?.command.dropFirst().first }

    private func report(_ pod: PodRecord, _ phase: PodStatus.Phase, message: String = "", isGone: Bool = false) {
        var status = PodStatus()
        (status.phase, status.message) = (phase, message)
        if phase.isTerminal { ended.insert(pod.uid) }
        onReport?(
            PodReport(
                name: pod.name, uid: pod.uid, generation: pod.generation, node: node, status: status, gone: isGone))
    }

    // MARK: - Roots

    private func startRoot(_ pod: PodRecord) throws(CoterieError) {
        let place = "\(directory)/\(pod.uid)"
        try makeDirectory(place, mode: 0o700)
        var words = Array(pod.spec.containers[0].command.dropFirst())
        // An older client embeds the input of a detached job in the root pod, as a volume. Write it to a file, and
        // point `--input` there.
        if case .files(let files, _)? = pod.spec.volumes.first?.source, let input = files["input"],
            let at = words.lastIndex(of: "--input"), at + 1 < words.count
        {
            words[at + 1] = place + "/input"
            try writeFileDurably(words[at + 1], input, mode: 0o600)
        }
        let inherited = ChildProcess.currentEnvironment.filter {
            $0.hasPrefix("PATH=") || $0.hasPrefix("LANG=") || $0.hasPrefix("HOME=")
        }
        var options = ChildProcess.Options(
            program: program, arguments: words,
            environment: inherited + [
                "COTERIE_ADDRESS=unix:\(place)/sock", "COTERIE_POD=\(pod.name)", "TMPDIR=\(place)",
            ])
        options.parentDeathSignal = SIGKILL
        do throws(UVError) {
            let listener = try Listener(
                loop: loop, bind: SocketAddress(host: .unix(path: place + "/sock"), port: 0), mode: 0o600)
            listener.onConnection = { [weak self] in self?.onConnection?(pod.name, $0) }
            let process = try ChildProcess(loop: loop, options: options) { [weak self] status in
                removeRecursively(place)
                guard let self, roots[pod.name]?.uid == pod.uid else { return }
                endRoot(pod.name)
                report(pod, status == .exited(0) ? .succeeded : .failed, message: "\(status)")
            }
            roots[pod.name] = Root(uid: pod.uid, process: process, listener: listener)
        } catch {
            throw CoterieError(.failed, "cannot start the root: \(error)")
        }
        report(pod, .running)
    }

    private func endRoot(_ name: String) {
        guard let root = roots.removeValue(forKey: name) else { return }
        root.listener.close()
        root.process.kill(signal: SIGTERM)
    }

    // MARK: - Leaves

    /// Disconnects a leaf process, which ends its work for its pod. The pod then waits for another leaf process.
    private func drop(_ stream: SecureStream) {
        stream.close()
        leaves.removeAll { $0.stream === stream }
        loop.beforeWaiting { [weak self] in self?.employ() }
    }

    /// For each job that has no leaf process, reports the reason in the status of one of its pending leaf pods.
    private func explainWaits() {
        let busy: Set<UInt64> = Set(leaves.compactMap(\.pod))
        var served: Set<PodOwner?> = Set(pods.filter { busy.contains($0.uid) }.map(\.owner))
        let message: String =
            leaves.isEmpty ? "no leaf has connected to the pool" : "all leaves of the pool work for other jobs"
        for pod in pods where PoolRuntime.role(of: pod) == "leaf" && served.insert(pod.owner).inserted {
            if pod.status.message != message { report(pod, .pending, message: message) }
        }
    }

    /// Gives idle leaves to the jobs that have the fewest.
    private func employ() {
        while let idle = leaves.firstIndex(where: { $0.pod == nil }) {
            let busy = Set(leaves.compactMap(\.pod))
            let counts = Dictionary(pods.filter { busy.contains($0.uid) }.map { ($0.owner, 1) }, uniquingKeysWith: +)
            let waiting = pods.filter { PoolRuntime.role(of: $0) == "leaf" && !busy.contains($0.uid) }
            guard let pod = waiting.min(by: { (counts[$0.owner] ?? 0, $0.uid) < (counts[$1.owner] ?? 0, $1.uid) })
            else { return }
            leaves[idle].pod = pod.uid
            leaves[idle].stream.write(GatherMessage.employ(pod.spec.containers[0].command).encoded)
            report(pod, .running)
        }
    }
}
