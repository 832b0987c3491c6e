// Starts the processes of a local cluster, waits until all nodes agree, and watches them until they are stopped.
// Confined to the event loop.
import Client
import ClusterCommands
import CommandKit
import EventLoop
import Glibc
import Model
import NodeFiles
import Pods
import Wire

package final class ClusterRun {
    private let loop: EventLoop
    private let plan: UpPlan
    private var children: [Child] = []
    private var signals = 0
    private var isReady = false
    private var waiting: CheckedContinuation<Void, Never>?
    private let alarm: LoopTimer
    private let report: UpReport

    /// The time limit for the nodes to find each other and agree.
    private static let timeout = TimeSpan.seconds(60)

    private final class Child {
        let node: LocalNode
        var process: ChildProcess?
        var output: [UInt8] = []
        var isReady = false
        var end: ChildProcess.ExitStatus?
        init(_ node: LocalNode) { self.node = node }
    }

    package init(loop: EventLoop, plan: UpPlan) {
        self.loop = loop
        self.plan = plan
        alarm = LoopTimer(loop: loop)
        report = UpReport(plan)
    }

    private var nodes: [LocalNode] { plan.cluster.nodes }

    package func go() async throws {
        var watchers: [SignalWatcher] = []
        for number in [SIGINT, SIGTERM, SIGHUP] {
            watchers.append(try SignalWatcher(loop: loop, signal: number) { [weak self] in self?.signalled() })
        }
        defer {
            for watcher in watchers { watcher.close() }
            alarm.close()
        }
        for record in plan.ended {
            let stopped: StoppedCluster = StoppedCluster(in: record.data)
            stopped.report(stopped.settle(), name: "the earlier cluster \(record.name)")
        }
        do {
            let hasScopes: Bool = await UserScope.isAvailable(loop: loop)
            for index in nodes.indices where !plan.running.contains(index) { try start(index, inScope: hasScopes) }
            try await untilAllListen()
            // Test the host's support for pods while the nodes elect their leader.
            let mode = plan.cluster.flags.value(of: "--sandbox").flatMap(SandboxMode.init) ?? .auto
            let refusal = try await HostTrial.pod(sandbox: mode, loop: loop).refusal
            let imageBlocker =
                refusal == nil && mode != .none ? await HostTrial.imageBlocker(in: plan.cluster.data, loop: loop) : nil
            let leader = try await untilAllAgree()
            isReady = true
            report.agreed(leader)
            // Report why the test pod failed, unless it timed out. A timeout does not show that the host cannot run
            // pods.
            if let refusal, refusal.code != .deadline {
                writeError("coterie: queues and elections work, but pods and scatter jobs do not: \(refusal)")
            }
            if let imageBlocker {
                writeError("coterie: pods run on the host's files, but not from images: \(imageBlocker)")
            }
        } catch {
            report.clear()
            await stopAll()
            plan.undo()
            throw error
        }
        if plan.detach { return }
        while signals == 0 && children.contains(where: { $0.end == nil }) { await somethingHappens() }
        let failed = signals == 0 && children.contains { $0.end != .exited(0) }
        let data = plan.cluster.data
        if failed {
            // Another `coterie up` may have restarted some of the nodes. Leave them running.
            guard NodeProcess.all(in: data).isEmpty else { return }
            // The next `coterie up` or `coterie down` removes the cluster from the registry.
            throw CoterieError(.failed, "all nodes have ended", hint: "see their logs: \(data)/node*/agent.log")
        }
        await stopAll()
        // Another `coterie up` may have restarted a node that had ended. Stop that one too.
        try NodeProcess.stop(NodeProcess.all(in: data))
        let stopped: StoppedCluster = StoppedCluster(in: data)
        stopped.report(stopped.settle(), name: plan.name)
        try ClusterRegistry.forget(data)
    }

    // MARK: - Processes

    private func start(_ index: Int, inScope: Bool) throws {
        let child = Child(nodes[index])
        try makeNodeDirectory(child.node.directory)
        let log = open(child.node.log, O_WRONLY | O_CREAT | O_APPEND | O_CLOEXEC, 0o600)
        guard log >= 0 else { throw CoterieError(.failed, "cannot write \(child.node.log): \(errnoMessage())") }
        defer { close(log) }
        var options = ChildProcess.Options(
            program: AgentOptions.Programs.ownProgram, arguments: plan.cluster.arguments(index),
            // The nodes take all settings from their flags.
            environment: ChildProcess.currentEnvironment.filter { !$0.hasPrefix("COTERIE_") })
        options.output = .pipe
        options.error = .descriptor(log)
        // The new session keeps Ctrl-C in the terminal away from the nodes. This process receives it and stops the
        // nodes gracefully.
        options.newSession = true
        options.parentDeathSignal = plan.detach ? 0 : SIGTERM
        if inScope { UserScope.wrap(&options) }
        let process: ChildProcess
        do {
            process = try ChildProcess(loop: loop, options: options) { [weak self, weak child] status in
                guard let self, let child else { return }
                child.end = status
                if isReady && signals == 0 {
                    let remedy = " (start it again with: coterie up --name \(shellQuoted(plan.name)))"
                    writeError("coterie: \(child.node.name) ended: \(status)" + (status == .exited(0) ? "" : remedy))
                }
                wake()
            }
        } catch { throw CoterieError(.failed, "cannot start \(options.program): \(error)") }
        child.process = process
        if inScope, plan.detach { UserScope.keepSession(whileRunning: process.pid, loop: loop) }
        process.output?.onBytes = { [weak self, weak child] bytes in
            guard let self, let child else { return }
            child.output.append(contentsOf: bytes)
            guard !child.isReady, let end = child.output.firstIndex(of: 10) else { return }
            child.isReady = true
            report.listens(Array(child.output[...end]))
            wake()
        }
        process.output?.resumeReading()
        children.append(child)
    }

    private func makeNodeDirectory(_ path: String) throws(CoterieError) {
        guard mkdir(path, 0o700) == 0 || errno == EEXIST else {
            throw CoterieError(.failed, "cannot make \(path): \(errnoMessage())")
        }
    }

    private func stopAll() async {
        let running: [String] = children.filter { $0.end == nil && $0.isReady }.map(\.node.directory)
        let work: RunningWork = await RunningWork(inDirectories: running, loop: loop)
        work.announce()
        await work.saveCheckpoints(inDirectories: running, loop: loop)
        for child in children where child.end == nil { child.process?.kill(signal: SIGTERM) }
        let deadline = loop.now + work.agentTimeout
        alarm.start(at: deadline) { [weak self] in self?.wake() }
        while children.contains(where: { $0.end == nil }) && loop.now < deadline { await somethingHappens() }
        for child in children where child.end == nil { child.process?.kill(signal: SIGKILL) }
        while children.contains(where: { $0.end == nil }) { await somethingHappens() }
    }

    private func signalled() {
        signals += 1
        // A second signal kills the remaining nodes.
        if signals > 1 { for child in children where child.end == nil { child.process?.kill(signal: SIGKILL) } }
        wake()
    }

    // MARK: - Waiting

    private func wake() {
        waiting?.resume()
        waiting = nil
    }

    private func somethingHappens() async {
        await withCheckedContinuation { (continuation: CheckedContinuation<Void, Never>) in waiting = continuation }
    }

    private func checkStart(deadline: MonotonicTime, what: String) throws {
        if signals > 0 { throw CoterieError(.interrupted, "interrupted before the cluster was ready") }
        if let ended = children.first(where: { $0.end != nil }) {
            let why = ended.end.map { "\($0)" } ?? ""
            let line = lastLogLine(ended.node.log)
            throw CoterieError(.failed, "\(ended.node.name) ended with \(why)" + (line.isEmpty ? "" : ": \(line)"))
        }
        if loop.now >= deadline {
            throw CoterieError(.deadline, "the nodes did not \(what) within \(ClusterRun.timeout)")
        }
    }

    private func untilAllListen() async throws {
        let deadline = loop.now + ClusterRun.timeout
        alarm.start(at: deadline) { [weak self] in self?.wake() }
        while true {
            try checkStart(deadline: deadline, what: "start")
            if children.allSatisfy(\.isReady) { return }
            await somethingHappens()
        }
    }

    /// Polls every node until all of them see all members alive, the full set of voters and the same leader, and know
    /// their cluster.
    private func untilAllAgree() async throws -> JSONValue {
        var clients: [ClusterClient] = []
        for node in nodes {
            guard let address = SocketAddress(text: "unix:" + node.socket) else { continue }
            clients.append(
                ClusterClient(
                    loop: loop, endpoints: [address], key: nil, origin: "the new node", timeout: .seconds(2),
                    givesUpOnNobody: false))
        }
        defer { for client in clients { client.close() } }
        let deadline = loop.now + ClusterRun.timeout
        while true {
            try checkStart(deadline: deadline, what: "agree")
            var leaders: Set<String> = []
            var ids: [JSONValue] = []
            for client in clients {
                guard let status = try? await client.query(.status) else { break }
                guard status["members"]?.int("alive") ?? 0 >= Int64(nodes.count),
                    !plan.isFirstStart || status.list("voters").count == plan.cluster.expect,
                    let leader = status["leader"]?["id"]?.stringValue, status["cluster"]?["id"]?.isNull == false
                else { break }
                leaders.insert(leader)
                ids.append(status["node"]?["id"] ?? .null)
            }
            if ids.count == clients.count, leaders.count == 1, let leader = try? await clients.first?.query(.leader),
                !leader.isNull
            {
                for index in plan.running.sorted() { report.runsAlready(nodes[index], id: ids[index]) }
                return leader
            }
            await loop.sleep(.milliseconds(50))
        }
    }
}

package func lastLogLine(_ path: String) -> String {
    let descriptor = open(path, O_RDONLY | O_CLOEXEC)
    guard descriptor >= 0 else { return "" }
    defer { close(descriptor) }
    let size = lseek(descriptor, 0, SEEK_END)
    let start = max(0, size - 4_096)
    var bytes = [UInt8](repeating: 0, count: 4_096)
    let n = bytes.withUnsafeMutableBytes { pread(descriptor, $0.baseAddress, 4_096, start) }
    guard n > 0 else { return "" }
    let line = String(decoding: bytes[..<n], as: UTF8.self).split(separator: "\n").last.map(String.init) ?? ""
    return line.hasPrefix("coterie: ") ? String(line.dropFirst(9)) : line
}
