// Builds the document `metrics`: what the agent measures about its process, its connections and its disk, together with
// the metrics of `NodeCore`. The console turns this document into /metrics.
import CPlatform
import EventLoop
import Glibc
import Model
import Transport
import Wire

/// The bytes received and sent for one kind of traffic: gossip, other nodes, or clients.
struct Traffic {
    var received: UInt64 = 0
    var sent: UInt64 = 0

    var document: JSONValue { ["received": JSONValue(received), "sent": JSONValue(sent)] }
}

extension Agent {
    /// The current metrics. Reading resets no counter, so several monitoring systems can scrape the same node.
    var metricsDocument: JSONValue {
        var usage = rusage()
        getrusage(__rusage_who_t(RUSAGE_SELF.rawValue), &usage)
        let cpu =
            Double(usage.ru_utime.tv_sec + usage.ru_stime.tv_sec) + Double(
                usage.ru_utime.tv_usec + usage.ru_stime.tv_usec) / 1e6
        var descriptors = rlimit()
        getrlimit(__rlimit_resource_t(RLIMIT_NOFILE.rawValue), &descriptors)
        var disk = statvfs()
        let hasDisk = statvfs(directory.path, &disk) == 0
        let members: JSONMembers = .pairs([
            "longestTurnSeconds": .double(loop.longestTurn.seconds), "turnSeconds": loop.turns.document,
            "connections": JSONValue(clients.connectionCount), "refusedDatagrams": JSONValue(refusedDatagrams),
            "refusedConnections": JSONValue(clients.refused), "droppedFrames": JSONValue(peers.dropped),
            "droppedDatagrams": JSONValue(socket.dropped),
            "residentBytes": JSONValue(ProcessStatus().bytes("VmRSS") ?? 0), "cpuSeconds": .double(cpu),
            "startedSeconds": .double(startedSeconds), "openDescriptors": JSONValue(openDescriptors),
            "descriptorLimit": JSONValue(UInt64(descriptors.rlim_cur)),
            "diskFreeBytes": hasDisk ? JSONValue(UInt64(disk.f_bavail) * UInt64(disk.f_frsize)) : .null,
            "diskBytes": hasDisk ? JSONValue(UInt64(disk.f_blocks) * UInt64(disk.f_frsize)) : .null,
            "syncSeconds": storage.syncs.document, "writtenBytes": JSONValue(storage.writtenBytes),
            "podStartSeconds": pods.starts.document, "flows": .array(ownFlows()),
            "traffic": [
                "gossip": gossipTraffic.document, "nodes": peers.traffic.document, "clients": clients.traffic.document,
            ], "version": .string(options.version), "commit": .string(String(cString: coterie_commit())),
        ])
        return .object(members + core.metrics(now: loop.now))
    }

    private var openDescriptors: Int {
        // Subtract the descriptor that is open only to list this directory.
        max(0, (listDirectory("/proc/self/fd")?.count ?? 0) - 1)
    }
}
