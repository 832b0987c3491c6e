// Finds out whether this host can run pods and images, for `coterie up` and `coterie doctor`.
import Client
import EventLoop
import Glibc
import Images
import Model
import Node
import Pods
import Transport

enum HostTrial {
    /// Starts a pod in a temporary directory.
    static func pod(sandbox: SandboxMode = .auto, loop: EventLoop) async throws(CoterieError) -> SandboxReport {
        let directory = try makeTemporaryDirectory()
        defer { removeDirectoryTree(directory) }
        let programs = AgentOptions.Programs.found
        let options = PodRuntimeOptions(
            podsDirectory: directory + "/pods", imageDirectory: directory + "/images", initPath: programs.initProcess,
            supplied: programs.coterie, sandbox: sandbox, nodeName: hostName())
        return await withCheckedContinuation { (continuation: CheckedContinuation<SandboxReport, Never>) in
            PodRuntime.probeSandbox(loop: loop, options: options) { continuation.resume(returning: $0) }
        }
    }

    /// Why pods with an image cannot have their files in this directory, which must exist; nil if nothing is known.
    static func imageObstacle(in directory: String) -> String? {
        func text(_ path: String) -> String {
            String(decoding: (try? readFile(path, limit: 4 << 20)) ?? [], as: UTF8.self)
        }
        guard geteuid() == 0 || SubordinateUsers.first != nil else { return SubordinateUsers.remedy }
        let release = text("/proc/sys/kernel/osrelease").prefix { !$0.isNewline }
        // Without root, layers need no idmapped mounts.
        if geteuid() == 0,
            release.split(separator: ".").prefix(2).compactMap({ Int($0) }).lexicographicallyPrecedes([5, 19])
        {
            return "need Linux 5.19 or later, and this is \(release)"
        }
        var info = stat()
        guard stat(directory, &info) == 0 else { return nil }
        // The encoding of device numbers in Linux.
        let device = "\(info.st_dev >> 8 & 0xFFF):\(info.st_dev & 0xFF | info.st_dev >> 12 & 0xFFF00)"
        let isOverlay = text("/proc/self/mountinfo").split(separator: "\n").contains {
            $0.split(separator: " ").dropFirst(2).first == device[...] && $0.contains(" - overlay ")
        }
        return isOverlay
            ? "\(directory) is on overlayfs (choose another directory with: coterie agent --data DIR)" : nil
    }
}
