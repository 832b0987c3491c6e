// How the settings of an agent become those of its core.
import EventLoop
import Glibc
import Model
import NodeCore
import NodeFiles
import Pods
import Transport

extension Agent {
    /// The settings of the core that come from those of the agent.
    static func settings(
        _ options: AgentOptions, _ directory: DataDirectory, expect: Int, address: SocketAddress, queuePort: UInt16
    ) -> NodeOptions {
        var settings = NodeOptions(
            cluster: options.cluster, id: directory.id, name: options.name, address: address, tags: options.tags,
            expect: expect, startCounter: directory.startCounter, httpPort: options.http?.port ?? 0,
            queuePort: queuePort, version: options.version)
        #if arch(x86_64)
            settings.architecture = "amd64"
        #elseif arch(arm64)
            settings.architecture = "arm64"
        #endif
        settings.snapshotEntries = 50_000
        settings.isConsolePrivate = options.httpUsers == .owner
        settings.queueMemory = options.queueMemory
        settings.queueJobBytes = options.queueJobBytes
        settings.highestLevel = options.highestLevel
        // Take snapshots earlier if the memory budget for queues is small. The Raft log keeps all entries since the
        // last snapshot in memory, even those of deleted queue jobs.
        settings.snapshotBytes = min(settings.snapshotBytes, max(options.queueMemory / 2, 8 << 20))
        settings.dataDirectory = absolutePath(options.dataDirectory)
        settings.deadVoterGrace = options.deadVoterGrace
        settings.isWorker = options.isWorker
        settings.wasWorker = WorkerFile.exists(in: directory.path)
        settings.hasTunnels = realPath(NodeTunnels.directory(in: directory.path)) != nil
        settings.silentNodeGrace = options.silentNodeGrace
        settings.podNetwork = (options.podNetwork ?? HostRoutes().freeRange, isChosen: options.podNetwork != nil)
        settings.keepsPods = options.podsOnExit == .keep
        settings.capacity = ResourceAmounts(
            memoryBytes: UInt64(MachineMemory.bytes),
            cpuMilli: options.cores.map { UInt64(clamping: $0) * 1_000 } ?? MachineCPU.milli,
            gpus: UInt64(options.gpus.names.count))
        settings.capacity.gpuVendor = options.gpus.vendor
        return settings
    }

    /// Tells the core whether this host is fit for pods.
    func tellHealth() {
        let takesNone: Bool = pods.refusal != nil && options.runsPods && !isolation.contains(.onlyPlainJobs)
        if descriptors.review(now: loop.now) { tellDescriptors() }
        let ailment: Ailment? =
            disk.isLow ? .diskFull : descriptors.shortage != nil ? .noDescriptors : takesNone ? .noSandbox : nil
        guard ailment != toldAilment else { return }
        if ailment == .diskFull {
            log(.warning, "the disk of \(directory.path) is full, so this node gets no new pods")
        } else if toldAilment == .diskFull {
            log(.info, "\(directory.path) has free space again, so this node gets pods again")
        }
        toldAilment = ailment
        input(.ailment(ailment))
    }

    private func tellDescriptors() {
        clients.isShortOfDescriptors = descriptors.shortage != nil
        guard let shortage = descriptors.shortage else {
            return log(.info, "file descriptors are free again, so this node gets pods again")
        }
        log(.error, "this node lacks file descriptors, and gets no new pods: \(shortage.cause) (\(shortage.remedy))")
    }

    /// Passes the wall clock time to the core. When a new minute begins, also tells the core so, and renews the
    /// console's certificate if that is due.
    func tellTime() {
        var clock = timespec()
        clock_gettime(CLOCK_REALTIME, &clock)
        // A clock that shows a year before 2020 has not been set yet.
        if clock.tv_sec >= 1_577_836_800 {
            input(.wallClock(UInt64(clock.tv_sec) * 1_000 + UInt64(clock.tv_nsec / 1_000_000)))
        }
        let now = UInt64(max(0, clock.tv_sec)) / 60
        guard now != minute else { return }
        minute = now
        input(.minute(now))
        do { try consoleSettings?.renewCertificate(keys.keyring) } catch {
            log(.warning, "the console's certificate is not renewed: \(error)")
        }
    }
}
