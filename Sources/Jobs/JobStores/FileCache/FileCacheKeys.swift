// The names under which a node caches a job's files. Each includes the job's owner, so no credential can use or detect another's entries.
import Model
import ScatterJobs
import Security

struct FileCacheKeys: Equatable, Sendable {
    /// The cache key of each archive in ``ScatterJob/fileArchives``.
    let archives: [String]
    /// How many of the job's archives, counted from the first, are mounted while a setup command runs whose result is
    /// cached.
    let setupArchives: Int
    /// The key of the job's cached setup, computed from the job's record; nil without one. The name of a cache entry
    /// adds a hash of the pod, which only the node knows: see ``setupEntry(in:)``.
    let setup: String?
    /// The keys of the job's values, which change while it runs.
    var values: [String] = []

    init(_ job: ScatterJob) throws(CoterieError) {
        archives = try job.fileArchives.map { blobs throws(CoterieError) in
            try FileCacheKeys.hash(["files", job.owner] + blobs.map(\.digest.digits))
        }
        setupArchives = job.baseFiles.isEmpty ? archives.count : 1
        guard job.spec.cacheSetup, let command = job.spec.setup else {
            setup = nil
            return
        }
        let variables: [String] = job.spec.environment.map { "\($0.key)=\($0.value)" }.sorted()
        let files: String = archives.prefix(setupArchives).joined()
        // The thread count and the number of GPUs are part of the key, because the setup can see both.
        let limits: String =
            "\(job.spec.resources.cpuMilli > 0 ? job.spec.slotsPerShard : 0) \(job.spec.resources.gpus)"
        let shell: String =
            (job.spec.shell ?? "") + (job.spec.strict ? "\nstrict" : "")
            + (job.rules == .checked ? "\nchecked" : "")
        setup = try FileCacheKeys.hash(["setup", job.owner, files, command, shell, limits] + variables)
    }

    var all: [String] { archives + (setup.map { [$0] } ?? []) + values }

    static func key(of value: JobValue, in job: ScatterJob) -> String { "value-\(job.key)-\(value.name)" }

    /// - Parameter pod: the leaf's pod after the node has filled in the digests of its images and the values of its
    ///   Secrets.
    func setupEntry(in pod: PodSpec) -> String? {
        var template = PodSpec(name: "", containers: pod.allContainers)
        template.volumes = pod.volumes
        template.groups = pod.groups
        for index in template.containers.indices {
            // Remove what differs between equal setups: the leaf's command contains the job's id, and the node gives
            // each container its own `COTERIE_HOLDER`.
            if template.containers[index].name == "leaf" { template.containers[index].command = [] }
            template.containers[index].environment.removeAll { $0.name == "COTERIE_HOLDER" }
            template.containers[index].resources = Resources()
        }
        guard let setup, let digest = try? ContentHasher.digest(of: template.encoded) else { return nil }
        return setup + "." + digest.digits
    }

    /// The cache key (one of ``all``) that an entry's name begins with.
    static func key(ofEntry name: String) -> String { String(name.prefix { $0 != "." }) }

    private static func hash(_ parts: [String]) throws(CoterieError) -> String {
        guard let digest = try? ContentHasher.digest(of: parts.encoded) else {
            throw CoterieError(.failed, "cannot compute hashes")
        }
        return digest.digits
    }
}
