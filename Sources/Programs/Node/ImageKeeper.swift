// Sees to it that the images of this node's pods are on its disk. Other processes of this program do the work, so that the agent
// neither waits for disk and network nor handles what an image may hold:
//
//     the cluster knows the name      coterie image fetch DIGEST     from other nodes
//     nobody knows it yet             coterie image pull NAME        from its registry; then the cluster knows it
//     imagePullPolicy: Always         both, the pull first           the tag may have moved on
import EventLoop
import Glibc
import Images
import Model
import NodeCore
import Pods
import Scheduling

final class ImageKeeper {
    enum Answer {
        /// All images are here. The specification names each by its content too, so that the pod's containers start again from the
        /// same image, whatever becomes of its name.
        case ready(PodSpec)
        case waiting(reason: String, message: String)
    }

    /// Pods with other logins have jobs of their own, so that a wrong password keeps no other pod from the registry.
    private struct JobKey: Hashable {
        var image: String
        var login: [UInt8]?
    }

    /// The work for one image.
    private final class Job {
        var process: ChildProcess?
        var output = OutputTail(limit: 2_000)
        var failure: CoterieError?
        /// When the image is tried again.
        var next = MonotonicTime.zero
        var pause = ImageKeeper.shortestPause
        /// No node has the content: only a registry can help.
        var isLost = false
        /// The keys of the pods for whose sake the registry is asked about a tag that the cluster knows.
        var askingPods: Set<String> = []
    }

    private static let shortestPause = TimeSpan.seconds(5)
    private static let longestPause = TimeSpan.seconds(300)
    private static let cleaningInterval = TimeSpan.seconds(600)

    private let loop: EventLoop
    private let store: ImageStore
    private let directory: DataDirectory
    private let program: String
    private let timer: LoopTimer
    private let cleaner: LoopTimer
    private var jobs: [JobKey: Job] = [:]
    /// Images that were found complete.
    private var complete: Set<ContentDigest> = []
    /// The tags about which the registry was asked for each pod that has not started yet, by the pod's key.
    private var askedTags: [String: Set<String>] = [:]

    /// Why pods that have not started yet will get an image that may be outdated, by the pod's key.
    private var warnings: [String: String] = [:]

    /// The image for which a name stands in the cluster.
    var find: ((_ name: String) -> ImageRecord?)?
    /// All images that have names in the cluster; nil if they are not known yet.
    var names: (() -> [ImageRecord]?)?
    /// The specifications of the pods that run here.
    var running: (() -> [PodSpec])?
    /// Addresses of the other nodes.
    var nodes: (() -> [SocketAddress])?
    /// An image has come, or its next try is due: ask again.
    var onChange: (() -> Void)?
    var onLog: ((LogLevel, String) -> Void)?

    init(loop: EventLoop, directory: DataDirectory, program: String) {
        self.loop = loop
        self.directory = directory
        self.program = program
        store = ImageStore(directory: directory.imagesPath)
        timer = LoopTimer(loop: loop)
        cleaner = LoopTimer(loop: loop)
        cleaner.start(every: ImageKeeper.cleaningInterval) { [weak self] in self?.clean() }
    }

    func stop() {
        timer.close()
        cleaner.close()
        for job in jobs.values { job.process?.kill(signal: SIGKILL) }
        jobs = [:]
    }

    // MARK: - Pods

    /// Looks for the images of a pod and, if one is missing, begins to get it. Containers that `running` has keep their images.
    func prepare(_ spec: PodSpec, key: String, logins: RegistryLogins, running: PodSpec? = nil) -> Answer {
        var spec = spec
        var waiting: Answer?
        func pin(_ container: inout ContainerSpec) {
            guard !ImageReference.isHost(container.image), let reference = ImageReference(container.image) else {
                return
            }
            let before = running?.allContainers.first { $0.name == container.name }.flatMap { ImageReference($0.image) }
            if let before, before.name == reference.name, reference.digest == nil {
                container.image = before.description
                return
            }
            // Some digests name a list of images for several machines. The cluster knows which of them was pulled.
            let digest =
                find?(reference.description)?.manifest ?? reference.digest ?? find?(reference.name)?.manifest
            if container.pullPolicy == .always, digest != nil, reference.digest == nil,
                askedTags[key]?.contains(reference.description) != true
            {
                waiting = waiting ?? get(reference, nil, logins, mayPull: true)
                jobs[JobKey(image: reference.description, login: logins.file(for: reference))]?.askingPods.insert(key)
            } else if let digest, isComplete(digest) {
                container.image = reference.pinned(to: digest).description
            } else {
                waiting = waiting ?? get(reference, digest, logins, mayPull: container.pullPolicy != .never)
            }
        }
        for i in spec.initContainers.indices { pin(&spec.initContainers[i]) }
        for i in spec.containers.indices { pin(&spec.containers[i]) }
        if waiting == nil { askedTags[key] = nil }
        return waiting ?? .ready(spec)
    }

    func takeWarning(key: String) -> String? { warnings.removeValue(forKey: key) }

    /// Whether a pull has failed, which another login might mend.
    var hasFailures: Bool { jobs.values.contains { $0.failure != nil } }

    private func isComplete(_ digest: ContentDigest) -> Bool {
        if complete.contains(digest) { return true }
        guard (try? store.image(digest)) != nil else { return false }
        complete.insert(digest)
        return true
    }

    /// Begins to get an image, unless that is being done or has just failed.
    private func get(_ reference: ImageReference, _ digest: ContentDigest?, _ logins: RegistryLogins, mayPull: Bool)
        -> Answer
    {
        // A pod that may not pull has a job of its own, so that it keeps no other pod from the registry.
        let image = digest.map { mayPull ? "\($0)" : "\($0) from nodes" } ?? reference.description
        let key = JobKey(image: image, login: logins.file(for: reference))
        let job = jobs[key] ?? Job()
        jobs[key] = job
        // The job does nothing then, but ``namesChanged()`` finds it when the image is imported.
        guard mayPull || digest != nil else {
            return .waiting(
                reason: "ErrImageNeverPull",
                message:
                    "the cluster does not have the image \(reference.shortName), and imagePullPolicy is Never (coterie image import FILE)"
            )
        }
        if !mayPull { job.isLost = false }
        if job.process == nil, loop.now >= job.next { begin(job, key, reference, digest) }
        if let failure = job.failure {
            let lines = ["the image \(reference.shortName): \(failure)"] + logins.problems
            return .waiting(reason: "ImagePullBackOff", message: lines.joined(separator: "; "))
        }
        return .waiting(reason: "ImagePulling", message: "getting the image \(reference.shortName)")
    }

    private func begin(_ job: Job, _ key: JobKey, _ reference: ImageReference, _ digest: ContentDigest?) {
        var words = ["image", "pull", reference.description, "--address", "unix:\(directory.socketPath)"]
        if let digest, !job.isLost {
            words = ["image", "fetch", digest.description, "--data", directory.path]
            for address in nodes?() ?? [] { words += ["--from", address.description] }
        } else if digest == nil, let known = find?(reference.description) {
            words += ["--unless", known.manifest.description]
        }
        let login = words[1] == "pull" ? key.login : nil
        var options = ChildProcess.Options(
            program: program, arguments: words + (login == nil ? [] : ["--login-on-stdin"]))
        if login != nil { options.input = .pipe }
        // What a pull leaves when it is killed is removed with other content that no image needs.
        let temporary = directory.imagesPath + "/blobs"
        mkdir(temporary, 0o700)
        options.environment =
            ChildProcess.currentEnvironment.filter { !$0.hasPrefix("TMPDIR=") } + ["TMPDIR=" + temporary]
        options.output = .null
        options.error = .pipe
        options.parentDeathSignal = SIGKILL
        job.output = OutputTail(limit: 2_000)
        do throws(UVError) {
            let process = try ChildProcess(loop: loop, options: options) { [weak self] in self?.ended(key, job, $0) }
            job.process = process
            process.input?.write(login ?? [])
            process.input?.shutdown()
            process.error?.onBytes = { job.output.append($0) }
            process.error?.onClose = { _ in }
            process.error?.resumeReading()
        } catch {
            fail(job, CoterieError(.failed, "cannot run \(program): \(error)"))
        }
    }

    private func ended(_ key: JobKey, _ job: Job, _ status: ChildProcess.ExitStatus) {
        // The last words may still be in the pipe.
        loop.beforeWaiting { [weak self] in
            guard let self, jobs[key] === job else { return }
            job.process?.error?.close()
            job.process?.input?.close()
            job.process = nil
            if status == .exited(0) {
                jobs[key] = nil
            } else {
                let lines = String(ending: job.output.bytes, limit: 2_000).split(separator: "\n")
                let text = lines.last.map { $0.hasPrefix("coterie: ") ? String($0.dropFirst(9)) : String($0) }
                // A registry may have what no node has. If not, the node that has it may come back.
                job.isLost = status == .exited(ExitCode.notFound.rawValue) && !job.isLost
                fail(job, CoterieError(.failed, text ?? "the program that gets it ended with \(status)"))
                onLog?(.warning, "an image could not be had: \(text ?? "\(status)")")
            }
            // If the registry has not answered, these pods start with the image that the cluster has.
            for pod in job.askingPods {
                askedTags[pod, default: []].insert(key.image)
                guard status != .exited(0), let failure = job.failure else { continue }
                warnings[pod] =
                    "the image \(key.image) may be outdated, because its registry could not be asked: \(failure)"
            }
            if !job.askingPods.isEmpty { jobs[key] = nil }
            onChange?()
            awaitNext()
        }
    }

    private func fail(_ job: Job, _ error: CoterieError) {
        job.failure = error
        job.next = loop.now + job.pause
        job.pause = min(job.pause * 2, ImageKeeper.longestPause)
        awaitNext()
    }

    /// Wakes up the pods when the next image can be tried again.
    private func awaitNext() {
        let next = jobs.values.filter { $0.process == nil && $0.next > loop.now }.map(\.next).min()
        guard let next else { return timer.stop() }
        timer.start(at: next) { [weak self] in
            self?.onChange?()
            self?.awaitNext()
        }
    }

    /// To be called when names of images may have changed. Returns whether an image can be had now that could not be had before.
    func namesChanged() -> Bool {
        let failed = jobs.filter { $0.value.process == nil }
        let found = failed.filter { key, _ in ImageReference(key.image).flatMap { find?($0.name) } != nil }
        for key in found.keys { jobs[key] = nil }
        return !found.isEmpty
    }

    // MARK: - Cleaning

    private func clean() {
        guard let names = names?(), let running = running?(), jobs.values.allSatisfy({ $0.process == nil }) else {
            return
        }
        let used = running.flatMap(\.allContainers).compactMap { ImageReference($0.image)?.digest }
        let needed = Set(names.map(\.manifest)).union(used)
        complete.formIntersection(needed)
        (askedTags, warnings) = ([:], [:])
        let store = store
        loop.blocking {
            let garbage = store.garbage(except: needed)
            for path in garbage { removeTree(path) }
            return garbage.count
        } then: { [weak self] count in
            if count > 0 { self?.onLog?(.info, "removed \(count) unused image layers") }
        }
    }
}
