// The JSON document of a job, as `gather show` prints it. It reveals no input, results or environment values, because the
// permission `read` is enough to see it.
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
        if resources.gpus > 0 { options["gpus"] = "\(resources.gpus)" }
        if strict { options["strict"] = "true" }
        if unordered { options["unordered"] = "true" }
        return options
    }
}

extension PodSpec {
    /// Tells one template of leaves from another. It covers only what `get pod` shows, so not the values of Secrets and
    /// ConfigMaps. Nil for a leaf pod without a template, which has no variables.
    public var templateChecksum: String? {
        guard containers.contains(where: { !$0.environment.isEmpty }) else { return nil }
        let shown: JSONValue = [JSONValue(labels), JSONValue(annotations), document(withDefaults: false)]
        return String(CRC32C.checksum(shown.utf8), radix: 16)
    }
}

extension ScatterJob {
    /// - Parameters:
    ///   - pods: the names of the job's pods.
    ///   - census: needed only for a running job.
    ///   - jobs: those among which the job's sources and consumers are.
    public func document(
        pods: [String], _ scheduling: SchedulingMachine, now: UInt64, census: LeafCensus? = nil,
        among jobs: ScatterJobMachine = ScatterJobMachine()
    ) -> JSONValue {
        var members = progress(now: now).document(id: id, state: state).objectValue ?? []
        var options = spec.shownOptions
        options["keep"] = spec.keep.description
        if spec.copies > 0 { options["copies"] = "\(spec.copies)" }
        let root = ScatterPods.rootName(id)
        let leaves = pods.filter { $0 != root }
        var parallel: Int = spec.sharesSlots ? max(leaves.count, status.nodes.count) : spec.parallel
        // A client that still sends input learns from this how many shards to keep ready.
        if spec.sharesSlots, !inputEnded, let census, let position = census.positions[id] {
            parallel = census.width(of: census.jobs[position])
        }
        members += [
            .init("client", .string(client)), .init("leaf", .string(spec.leaf)), .init("merge", JSONValue(spec.merge)),
            .init("sharder", .string(spec.sharder.text)),
            .init("parallel", JSONValue(parallel)),
            .init("minSuccess", .double(spec.minSuccess)), .init("options", JSONValue(options)),
            .init("pods", .array(([root] + leaves).map { .string($0) })), .init("durable", true),
            .init("roots", JSONValue(epoch - run)), .init("run", JSONValue(run + 1)),
            .init("inputStored", .bool(isSubmitted)), .init("collected", .bool(isCollected)),
            .init("owner", .string(owner)),
        ]
        if let account = sharedDirectory?.account, !account.isEmpty {
            members.append(.init("account", .string(account)))
        }
        if let checksum = leafPod?.templateChecksum { members.append(.init("templateChecksum", .string(checksum))) }
        members += status.explanations + jobs.chainMembers(of: self)
        if reusedCount == 0, !cacheDifference.isEmpty {
            members.append(.init("cacheDifference", .string(cacheDifference)))
        }
        if state.isTerminal, hasReleasedResults { members.append(.init("resultsRemoved", true)) }
        var waits: [WaitReason] = jobs.waitsForSources(of: self) + scheduling.waits(ofPods: pods) + status.waits
        let known: [String] = waits.map(\.text)
        waits += census?.waits(of: id, now: now).filter { !known.contains($0) }.map { WaitReason($0) } ?? []
        if !state.isTerminal { members += waits.gatherMembers }
        return .object(members)
    }
}
