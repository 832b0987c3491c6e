// The JSON document of a job, as `gather show` prints it. It reveals no input, results or environment values, because the
// permission `read` is enough to see it. For standard error, see ``ScatterJob/withoutStandardError``.
import Model
import Scheduling
import Wire

extension ScatterGatherSpec {
    /// The settings that a job's document lists under `options`.
    public var shownOptions: [String: String] {
        var options = ["retries": "\(retries)", "hedge": hedge.description]
        options["deadline"] = deadline?.description
        options["shard-timeout"] = shardTimeout?.description
        options["here"] = here
        options["checkpoint"] = checkpoint
        if resources.gpus > 0 { options["gpus"] = "\(resources.gpus)" }
        if strict { options["strict"] = "true" }
        if inPlace { options["in-place"] = "true" }
        if intermediate { options["intermediate"] = "true" }
        if unordered { options["unordered"] = "true" }
        return options
    }
}

extension PodSpec {
    /// A checksum that distinguishes one pod template for leaves from another. It covers only what `get pod` shows, and
    /// so not the values of Secrets and ConfigMaps. Nil if the leaf pod was not made from a template, which shows in
    /// its having no environment variables.
    public var templateChecksum: String? {
        // The cluster adds the image, this annotation and these variables, so a client's copy of the pod lacks them.
        var pod: PodSpec = self
        pod.workerImage = nil
        let annotations: [String: String] = annotations.filter { $0.key != PodSpec.guestAnnotation }
        let added: [String] = [PodSpec.loginVariable, ContainerSpec.shellVariable]
        for i in containers.indices { pod.containers[i].environment.removeAll { added.contains($0.name) } }
        for i in initContainers.indices { pod.initContainers[i].environment.removeAll { added.contains($0.name) } }
        guard pod.containers.contains(where: { !$0.environment.isEmpty }) else { return nil }
        let shown: JSONValue = [JSONValue(labels), JSONValue(annotations), pod.document(withDefaults: false)]
        return String(CRC32C.checksum(shown.utf8), radix: 16)
    }
}

extension ScatterJob {
    /// - Parameters:
    ///   - pods: the names of the job's pods.
    ///   - census: needed only for a running job.
    ///   - jobs: the state in which to look up the jobs that this job reads from, and those that read from it.
    public func document(
        pods: [String], _ scheduling: SchedulingMachine, now: UInt64, census: LeafCensus? = nil,
        among jobs: ScatterJobMachine = ScatterJobMachine(), watch: JobWatch = JobWatch()
    ) -> JSONValue {
        var members = progress(now: now).document(id: id, state: state).objectValue ?? []
        var options = spec.shownOptions
        options["keep"] = spec.keep.description
        if spec.copies > 0 { options["copies"] = "\(spec.copies)" }
        let root = ScatterPods.rootName(id)
        let leaves = pods.filter { $0 != root }
        var parallel: Int = spec.sharesSlots ? max(leaves.count, status.nodes.count) : spec.parallel
        // While a client still sends input, report how many shards could run at a time. The client uses that number to
        // decide how many shards to send ahead.
        if spec.sharesSlots, !inputEnded, let census, let position = census.positions[id] {
            parallel = census.width(of: census.jobs[position])
        }
        members.add([
            "client": .string(client), "leaf": .string(spec.leaf), "merge": JSONValue(spec.merge),
            "sharder": .string(spec.sharder.text), "parallel": JSONValue(parallel),
            "minSuccess": .double(spec.minSuccess), "options": JSONValue(options), "pods": .strings([root] + leaves),
            "durable": true, "roots": JSONValue(epoch - run), "run": JSONValue(run + 1),
            "inputStored": .bool(isSubmitted), "collected": .bool(isCollected), "owner": .string(owner),
            "storedBytes": JSONValue(storedBytes),
        ])
        members.text("submittedAt", submittedAt)
        members.value("filesGivenAtMilliseconds", filesGivenAt.map { JSONValue($0) })
        members.text("workerImage", unlessEmpty: image.identity)
        members.value("idleWorkers", census?.idleWorkers(for: self)?.document)
        members.text("account", unlessEmpty: sharedDirectory?.account ?? "")
        members.text("templateChecksum", leafPod?.templateChecksum)
        members.value("restarts", history.summary)
        members.value("cap", steering.cap.map { JSONValue($0) })
        members.flag("held", isHeld)
        members.texts("checkpointWarnings", checkpointWarnings)
        members.texts("withoutCancelledShards", jobs.commandsWithoutCancelledShards(for: self))
        if history.attempts.contains(where: { $0.state != .running }) { members.value("hasHistory", true) }
        members += status.explanations + jobs.chainMembers(of: self)
        if reusedCount == 0 { members.text("cacheDifference", unlessEmpty: cacheDifference) }
        members.texts("cacheNotices", cacheNotices)
        if state.isTerminal, hasReleasedResults { members.value("resultsRemoved", true) }
        guard !state.isTerminal else { return .object(members) }
        var waits: [WaitReason] = reportedWaits(pods: pods, scheduling, now: now, census: census, among: jobs)
        if waits.isEmpty, let stall = watch.stall(of: self) { waits = [WaitReason(stall.text)] }
        return .object(members + waits.gatherMembers)
    }

    /// The reasons to wait that the root, the pods and the leader's plan give.
    public func reportedWaits(
        pods: [String], _ scheduling: SchedulingMachine, now: UInt64, census: LeafCensus?, among jobs: ScatterJobMachine
    ) -> [WaitReason] {
        let waits: [WaitReason] = jobs.waitsForSources(of: self) + scheduling.waits(ofPods: pods) + self.waits
        let known: [String] = waits.map(\.text)
        let planned: [String] = census.map { $0.silentPods(of: id) + $0.waits(of: id, now: now) } ?? []
        return waits + planned.filter { !known.contains($0) }.map { WaitReason($0) }
    }
}
