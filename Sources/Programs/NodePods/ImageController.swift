// Makes sure that the images of this node's pods are on its disk. Child processes do the work, so that the agent
// neither blocks on disk and network nor parses the content of images.
//
// If the cluster knows the image's name, `coterie image fetch DIGEST` copies the image from other nodes. Otherwise
// `coterie image pull NAME` gets it from its registry, and registers the name in the cluster. With `imagePullPolicy:
// Always` the pull comes first in any case, because the tag may now name another image.
import EventLoop
import Glibc
import Images
import Model
import NodeCore
import NodeFiles
import Pods
import Scheduling

package final class ImageController {
    enum Answer {
        /// All images are on this node. The specification pins each to its digest, so that a restarted container gets
        /// the same image even if the tag has changed.
        case ready(PodSpec)
        case waiting(reason: String, message: String)
    }

    /// Identifies a download. Pods with different registry logins get separate downloads, so that one pod's wrong
    /// password does not block the others.
    private struct JobKey: Hashable {
        var image: String
        var login: [UInt8]?
    }

    /// The work for one image.
    private final class Job {
        var process: ProgramRun?
        var failure: CoterieError?
        /// When the image is tried again.
        var next = MonotonicTime.zero
        var backOff = BackOff(first: .seconds(5), longest: .seconds(300))
        /// Whether no node has the image's content, so that it must be pulled from its registry.
        var isLost = false
        /// The keys of the pods that wait for this job only because of `imagePullPolicy: Always`. The cluster knows
        /// their tag, but the registry must say whether the tag has changed.
        var askingPods: Set<String> = []
    }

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
    /// For each pod that has not started yet, by its key: the tags that were already checked with their registry.
    private var askedTags: [String: Set<String>] = [:]

    /// For each pod that has not started yet, by its key: a warning that its image may be outdated, with the reason.
    private var warnings: [String: String] = [:]

    /// Looks up an image by its name in the cluster's state.
    package var find: ((_ name: String) -> ImageRecord?)?
    /// All images that have names in the cluster; nil if they are not known yet.
    package var names: (() -> [ImageRecord]?)?
    /// The specifications of the pods that run here.
    var running: (() -> [PodSpec])?
    /// Addresses of the other nodes.
    package var nodes: (() -> [SocketAddress])?
    /// The address at which other nodes can get what this one fetches; nil while some may be too old for that.
    package var sharingAddress: (() -> SocketAddress?)?
    /// Called when an image has arrived or a retry is due. The receiver should call `prepare` again for waiting pods.
    var onChange: (() -> Void)?
    package var onLog: ((LogLevel, String) -> Void)?

    init(loop: EventLoop, directory: DataDirectory, program: String) {
        self.loop = loop
        self.directory = directory
        self.program = program
        store = ImageStore(directory: directory.imagesPath)
        timer = LoopTimer(loop: loop)
        cleaner = LoopTimer(loop: loop)
        cleaner.start(every: ImageController.cleaningInterval) { [weak self] in self?.clean() }
    }

    func stop() {
        timer.close()
        cleaner.close()
        for job in jobs.values { job.process?.kill() }
        jobs = [:]
    }

    // MARK: - Pods

    /// Looks for the images of a pod and, if one is missing, starts its download. `running` is the pod's current
    /// specification: containers whose image name is unchanged keep their pinned image.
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
            // Look the reference up in the cluster's state first, even if it has a digest. That digest may name a
            // multi-platform index, and the cluster's record says which image of the index was pulled.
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

    /// Whether a pull has failed. Another registry login might then succeed.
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
        // A pod that may not pull from the registry (`imagePullPolicy: Never`) gets a separate download job. If it
        // shared one, its restriction would apply to the other pods too.
        let image = digest.map { mayPull ? "\($0)" : "\($0) from nodes" } ?? reference.description
        let key = JobKey(image: image, login: logins.file(for: reference))
        let job = jobs[key] ?? Job()
        jobs[key] = job
        // With an unknown image and no permission to pull, the job stays idle. It is registered only so that
        // ``namesChanged()`` notices when the image is imported.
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
            if let own = sharingAddress?() { words += ["--sharing-at", own.description] }
        } else if digest == nil, let known = find?(reference.description) {
            words += ["--unless", known.manifest.description]
        }
        let login = words[1] == "pull" ? key.login : nil
        var options = ChildProcess.Options(
            program: program, arguments: words + (login == nil ? [] : ["--login-on-stdin"]))
        if login != nil { options.input = .pipe }
        // Put temporary files among the blobs, so that the cleaning of unused blobs also removes what a killed pull
        // leaves.
        let temporary = directory.imagesPath + "/blobs"
        mkdir(temporary, 0o700)
        options.environment =
            ChildProcess.currentEnvironment.filter { !$0.hasPrefix("TMPDIR=") } + ["TMPDIR=" + temporary]
        options.output = .null
        options.error = .pipe
        options.parentDeathSignal = SIGKILL
        do throws(UVError) {
            job.process = try ProgramRun(options, input: login ?? [], timeout: nil, loop: loop) { [weak self] in
                self?.ended(key, job, $0)
            }
        } catch {
            fail(job, CoterieError(.failed, "cannot run \(program): \(error)"))
        }
    }

    private func ended(_ key: JobKey, _ job: Job, _ run: ProgramOutcome) {
        guard jobs[key] === job else { return }
        job.process = nil
        if run.status == .exited(0) {
            jobs[key] = nil
        } else {
            let text = run.lastErrorLine().map { $0.hasPrefix("coterie: ") ? String($0.dropFirst(9)) : $0 }
            // If no node had the image, try its registry next. If that fails too, try the nodes again, because a node
            // that has the image may have come back.
            job.isLost = run.status == .exited(ExitCode.notFound.rawValue) && !job.isLost
            fail(job, CoterieError(.failed, text ?? "the program that gets it ended with \(run.end)"))
            onLog?(.warning, "an image could not be had: \(text ?? "\(run.end)")")
        }
        // These pods now count their tag as checked. If the registry did not answer, they start with the image that the
        // cluster has, and get a warning.
        for pod in job.askingPods {
            askedTags[pod, default: []].insert(key.image)
            guard run.status != .exited(0), let failure = job.failure else { continue }
            warnings[pod] =
                "the image \(key.image) may be outdated, because its registry could not be asked: \(failure)"
        }
        if !job.askingPods.isEmpty { jobs[key] = nil }
        onChange?()
        awaitNext()
    }

    private func fail(_ job: Job, _ error: CoterieError) {
        job.failure = error
        job.next = loop.now + job.backOff.next()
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

    /// Call when the cluster's image names may have changed. Returns whether an image that was unavailable is now
    /// known.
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
        askedTags = [:]
        warnings = [:]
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
