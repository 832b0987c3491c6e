// Copies the images that only this node has to other nodes, by running `coterie image hand-over`.
import EventLoop
import Glibc
import Images
import Model
import NodeFiles
import Scheduling

package final class ImageHandover {
    private struct Task: Equatable {
        var images: [ImageRecord]
        var homes: [SocketAddress]
    }

    private static let pause: TimeSpan = .seconds(3)

    private let loop: EventLoop
    private let directory: DataDirectory
    private let program: String
    private var process: ProgramRun?
    private var done: Task?
    private var nextTry: MonotonicTime = .zero
    /// Why the last attempt has failed.
    package private(set) var blocker: String?

    package init(loop: EventLoop, directory: DataDirectory, program: String) {
        self.loop = loop
        self.directory = directory
        self.program = program
    }

    /// Starts copying if necessary. `homes` are the nodes that can take the images. Returns the names of this node's
    /// images that are not yet known to be on one of those nodes.
    package func follow(_ images: [ImageRecord], homes: [SocketAddress]) -> [String] {
        let store = ImageStore(directory: directory.imagesPath)
        let task: Task = Task(images: images.filter { store.hasBlob($0.manifest) }, homes: homes)
        // The last successful run copied the images to some of the nodes in `done.homes`. If one of those nodes is
        // gone, it may have held the only other copy, so check all images again.
        let isCurrent: Bool = done?.homes.allSatisfy(homes.contains) ?? false
        let open: [ImageRecord] = task.images.filter { !isCurrent || done?.images.contains($0) != true }
        if !open.isEmpty, !homes.isEmpty, process == nil, loop.now >= nextTry { begin(task) }
        return open.map(\.name)
    }

    package func stop() { process?.kill() }

    private func begin(_ task: Task) {
        let words: [String] =
            ["image", "hand-over", "--data", directory.path] + task.homes.flatMap { ["--to", $0.description] }
            + Set(task.images.map(\.manifest.description)).sorted()
        var options = ChildProcess.Options(program: program, arguments: words)
        (options.output, options.error, options.parentDeathSignal) = (.null, .pipe, SIGKILL)
        do throws(UVError) {
            process = try ProgramRun(options, timeout: nil, loop: loop) { [weak self] in self?.ended(task, $0) }
        } catch { (blocker, nextTry) = ("cannot run \(program): \(error)", loop.now + ImageHandover.pause) }
    }

    private func ended(_ task: Task, _ run: ProgramOutcome) {
        process = nil
        guard run.status != .exited(0) else { return (done, blocker) = (task, nil) }
        let line: String = run.lastErrorLine(limit: 500) ?? "ended with \(run.end)"
        blocker = "images cannot be copied: \(line.trimmingPrefix("coterie: "))"
        nextTry = loop.now + ImageHandover.pause
    }
}
