// The names under which a node caches a job's files. Each includes the job's owner, so no credential can use or detect another's entries.
import Model
import ScatterJobs
import Security

struct FileCacheKeys: Equatable, Sendable {
    /// One for each of ``ScatterJob/fileArchives``.
    let archives: [String]
    /// How many of the first archives a cached setup sees.
    let setupArchives: Int
    /// What the record says about a cached setup. Its entries add what only the node knows: see ``setupEntry(in:)``.
    let setup: String?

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
        // The setup sees its number of threads in variables, and its GPUs.
        let limits: String =
            "\(job.spec.resources.cpuMilli > 0 ? job.spec.slotsPerShard : 0) \(job.spec.resources.gpus)"
        let shell: String = (job.spec.shell ?? "") + (job.spec.strict ? "\nstrict" : "")
        setup = try FileCacheKeys.hash(["setup", job.owner, files, command, shell, limits] + variables)
    }

    var all: [String] { archives + (setup.map { [$0] } ?? []) }

    /// - Parameter pod: as it runs, with the digests of its images and the values of its Secrets.
    func setupEntry(in pod: PodSpec) -> String? {
        var template = PodSpec(name: "", containers: pod.allContainers)
        (template.volumes, template.groups) = (pod.volumes, pod.groups)
        for index in template.containers.indices {
            // The leaf's command names the job, and a node numbers its containers.
            if template.containers[index].name == "leaf" { template.containers[index].command = [] }
            template.containers[index].environment.removeAll { $0.name == "COTERIE_HOLDER" }
            template.containers[index].resources = Resources()
        }
        guard let setup, let digest = try? ContentHasher.digest(of: template.encoded) else { return nil }
        return setup + "." + digest.digits
    }

    /// The key, among ``all``, for which an entry is kept.
    static func key(ofEntry name: String) -> String { String(name.prefix { $0 != "." }) }

    private static func hash(_ parts: [String]) throws(CoterieError) -> String {
        guard let digest = try? ContentHasher.digest(of: parts.encoded) else {
            throw CoterieError(.failed, "cannot compute hashes")
        }
        return digest.digits
    }
}
