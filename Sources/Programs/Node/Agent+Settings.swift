// How the settings of an agent become those of its core.
import Glibc
import Model
import NodeCore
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
        settings.queueMemory = options.queueMemory
        settings.queueJobBytes = options.queueJobBytes
        settings.highestLevel = options.highestLevel
        // The log keeps what was written since the last snapshot in memory, also of jobs that are gone.
        settings.snapshotBytes = min(settings.snapshotBytes, max(options.queueMemory / 2, 8 << 20))
        settings.dataDirectory = absolutePath(options.dataDirectory)
        settings.deadVoterGrace = options.deadVoterGrace
        settings.keepsPods = options.podsOnExit == .keep
        settings.capacity = ResourceAmounts(memoryBytes: UInt64(MachineMemory.bytes), cpuMilli: MachineCPU.milli)
        return settings
    }

    /// Tells the core when people's clocks reach another minute.
    func tellMinute() {
        let now = UInt64(max(0, time(nil))) / 60
        guard now != minute else { return }
        minute = now
        input(.minute(now))
    }
}
