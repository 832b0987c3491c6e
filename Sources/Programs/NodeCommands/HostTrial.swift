// Finds out whether this host can run pods and images, for `coterie up` and `coterie doctor`.
import Client

import CommandKit
import EventLoop
import Glibc
import Images
import Model
import NodeFiles
import PodCommands
import Pods
import Security
import Transport
import Wire

package enum HostTrial {
    /// Starts a pod in a temporary directory.
    package static func pod(sandbox: SandboxMode = .auto, loop: EventLoop) async throws(CoterieError) -> SandboxReport {
        let directory = try makeTemporaryDirectory()
        defer { removeRecursively(directory) }
        return await pod(in: directory, sandbox: sandbox, image: nil, loop: loop)
    }

    /// Unpacks an image below this directory, which must exist, and starts a pod from it. Returns why that fails, with the remedy.
    static func imageBlocker(in parent: String, loop: EventLoop) async -> String? {
        if let blocker = knownImageBlocker(in: parent) { return blocker }
        // The test image is empty, so only the statically linked `coterie` can run in it. Skip the test if that program
        // is not installed.
        guard AgentOptions.Programs.found.staticCoterie != nil else { return nil }
        do throws(CoterieError) {
            let directory = try makeTemporaryDirectory(prefix: parent + "/.coterie-trial-")
            defer { removeTree(directory) }
            let image = try await makeImage(in: directory + "/images", loop: loop)
            let refusal = await pod(in: directory, sandbox: .auto, image: image, loop: loop).refusal
            // A trial that timed out does not show that the host cannot run images.
            if let refusal, refusal.code != .deadline { throw refusal }
            return nil
        } catch {
            return "a trial pod with an image fails in \(parent): \(error.message) "
                + "(choose a directory on a local ext4, xfs or btrfs file system with --data DIR)"
        }
    }

    /// Stores an image with one empty layer, and returns its name.
    private static func makeImage(in directory: String, loop: EventLoop) async throws(CoterieError) -> String {
        try makeDirectory(directory, mode: 0o700)
        let store = ImageStore(directory: directory)
        func add(_ bytes: [UInt8]) throws(CoterieError) -> ImageBlob {
            let digest: ContentDigest
            do { digest = try ContentHasher.digest(of: bytes) } catch { throw CoterieError(.failed, "\(error)") }
            let blob = ImageBlob(digest: digest, size: UInt64(bytes.count))
            let file = try store.add(blob)
            try file.write(bytes)
            try file.finish()
            return blob
        }
        // A tar archive ends with two blocks of zeros.
        let layer = try add([UInt8](repeating: 0, count: 1_024))
        let manifest = ImageManifest(config: try add(Array("{}".utf8)), layers: [layer])
        try await store.unpack(layer.digest, loop: loop)
        return "localhost/trial@\(try add(Array(manifest.document.text().utf8)).digest)"
    }

    private static func pod(in directory: String, sandbox: SandboxMode, image: String?, loop: EventLoop) async
        -> SandboxReport
    {
        let programs = AgentOptions.Programs.found
        var options = PodRuntimeOptions(
            podsDirectory: directory + "/pods", imageDirectory: directory + "/images", initPath: programs.initProcess,
            supplied: programs.coterie, sandbox: sandbox, nodeName: hostName())
        options.suppliedToImages = programs.staticCoterie
        return await withCheckedContinuation { (continuation: CheckedContinuation<SandboxReport, Never>) in
            PodRuntime.probeSandbox(loop: loop, options: options, image: image) { continuation.resume(returning: $0) }
        }
    }

    /// Checks, without starting a pod, for known reasons why pods with an image cannot keep their files in this
    /// directory. Returns the reason, or nil if none is found. The directory must exist.
    private static func knownImageBlocker(in directory: String) -> String? {
        guard geteuid() == 0 || SubordinateUsers.first != nil else { return SubordinateUsers.remedy }
        let release = (textFile("/proc/sys/kernel/osrelease") ?? "").prefix { !$0.isNewline }
        // Only an agent that runs as root needs idmapped mounts for image layers, and so Linux 5.19.
        if geteuid() == 0,
            release.split(separator: ".").prefix(2).compactMap({ Int($0) }).lexicographicallyPrecedes([5, 19])
        {
            return "need Linux 5.19 or later, and this is \(release)"
        }
        var info = stat()
        guard stat(directory, &info) == 0 else { return nil }
        // The encoding of device numbers in Linux.
        let device = "\(info.st_dev >> 8 & 0xFFF):\(info.st_dev & 0xFF | info.st_dev >> 12 & 0xFFF00)"
        let isOverlay: Bool = MountEntry.all().contains { $0.device == device && $0.type == "overlay" }
        return isOverlay
            ? "\(directory) is on overlayfs (choose another directory with --data DIR)" : nil
    }
}
