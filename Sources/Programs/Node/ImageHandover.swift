// Gives other nodes the images that only this one has, by way of `coterie image hand-over`.
import EventLoop
import Glibc
import Images
import Model
import Scheduling

final class ImageHandover {
    private struct Task: Equatable {
        var images: [ImageRecord]
        var homes: [SocketAddress]
    }

    private static let pause: TimeSpan = .seconds(3)

    private let loop: EventLoop
    private let directory: DataDirectory
    private let program: String
    private var process: ChildProcess?
    private var done: Task?
    private var nextTry: MonotonicTime = .zero
    /// Why the last attempt has failed.
    private(set) var obstacle: String?

    init(loop: EventLoop, directory: DataDirectory, program: String) {
        (self.loop, self.directory, self.program) = (loop, directory, program)
    }

    /// Returns the names of the images on this node that are not known to be on one of `homes`.
    func follow(_ images: [ImageRecord], homes: [SocketAddress]) -> [String] {
        let store: ImageStore = ImageStore(directory: directory.imagesPath)
        let task: Task = Task(images: images.filter { store.hasBlob($0.manifest) }, homes: homes)
        // A home that has gone may have been the one.
        let isCurrent: Bool = done?.homes.allSatisfy(homes.contains) ?? false
        let open: [ImageRecord] = task.images.filter { !isCurrent || done?.images.contains($0) != true }
        if !open.isEmpty, !homes.isEmpty, process == nil, loop.now >= nextTry { begin(task) }
        return open.map(\.name)
    }

    func stop() { process?.kill(signal: SIGKILL) }

    private func begin(_ task: Task) {
        let words: [String] =
            ["image", "hand-over", "--data", directory.path] + task.homes.flatMap { ["--to", $0.description] }
            + Set(task.images.map(\.manifest.description)).sorted()
        var options: ChildProcess.Options = ChildProcess.Options(program: program, arguments: words)
        (options.output, options.error, options.parentDeathSignal) = (.null, .pipe, SIGKILL)
        var errors: OutputTail = OutputTail(limit: 500)
        do throws(UVError) {
            process = try ChildProcess(loop: loop, options: options) { [weak self] status in
                // The last words may still be in the pipe.
                self?.loop.beforeWaiting { self?.ended(task, status, String(ending: errors.bytes, limit: 500)) }
            }
            process?.error?.onBytes = { errors.append($0) }
            process?.error?.onClose = { _ in }
            process?.error?.resumeReading()
        } catch { (obstacle, nextTry) = ("cannot run \(program): \(error)", loop.now + ImageHandover.pause) }
    }

    private func ended(_ task: Task, _ status: ChildProcess.ExitStatus, _ errors: String) {
        process.take()?.error?.close()
        guard status != .exited(0) else { return (done, obstacle) = (task, nil) }
        let line: Substring = errors.split(separator: "\n").last ?? "ended with \(status)"
        obstacle = "images cannot be copied: \(line.trimmingPrefix("coterie: "))"
        nextTry = loop.now + ImageHandover.pause
    }
}
