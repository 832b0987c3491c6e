// Creates or changes what manifests describe.
import Client
import Manifests
import Model
import Scheduling
import Wire

/// Manifests that have passed all checks that need no cluster.
public struct ApplyRequest: Sendable {
    let files: [ManifestFile]
    /// The files as parsed without the cluster's ConfigMaps and Secrets, with notes about fields that have no effect.
    public let draft: ManifestSet

    public init(files: [ManifestFile]) throws(ManifestFailure) {
        self.files = files
        draft = try files.parse(mayLackObjects: true).checkedForApply()
    }

    /// Lists the objects that applying would create or change. Needs no cluster.
    public func dryRun() throws(ManifestFailure) -> ApplyResponse {
        var response = ApplyResponse()
        for object in draft.objects.inApplyOrder {
            response.items += try object.reportedNames.map { ApplyResponse.Item(object: $0, outcome: .wouldBeApplied) }
        }
        return response
    }
}

public struct ApplyResponse: Hashable, Sendable {
    public enum Outcome: String, Hashable, Sendable {
        case created, configured, unchanged
        case wouldBeApplied = "would be applied"
    }

    public struct Item: Hashable, Sendable {
        public var object: ObjectName
        public var outcome: Outcome
    }

    /// The objects, in the order in which they were applied.
    public var items: [Item] = []
}

extension ClusterAPI {
    /// Resolves all ConfigMaps and Secrets before it changes anything, and then applies the objects one by one. If one is refused,
    /// those before it stay applied; applying them again is harmless.
    /// - Parameter onWarning: receives warnings about features of the objects that this cluster cannot provide.
    public func apply(_ request: ApplyRequest, onWarning: (String) -> Void) async throws
        -> ApplyResponse
    {
        var response = ApplyResponse()
        let objects: [ManifestObject] = try await resolve(request)
        for (number, object) in objects.inApplyOrder.enumerated() {
            let outcome: ApplyResponse.Outcome = try await forObject(number).apply(object, onWarning)
            response.items += try object.reportedNames.map { ApplyResponse.Item(object: $0, outcome: outcome) }
        }
        if objects.contains(where: \.usesClaims),
            let reason = (try? await client.query(.status))?["claimsWaitFor"]?.stringValue
        {
            onWarning("PersistentVolumeClaims that have no node yet wait, and so do their pods: \(reason)")
        }
        if let warning = await serviceWarning(for: objects) { onWarning(warning) }
        return response
    }

    /// Returns the objects of the request's files. If their pods refer to ConfigMaps or Secrets that the files lack,
    /// these are fetched from the cluster and the files are parsed again.
    private func resolve(_ request: ApplyRequest) async throws -> [ManifestObject] {
        guard !request.draft.absent.isEmpty else { return request.draft.objects }
        var stored: [ConfigObject] = []
        for reference in request.draft.absent {
            if let object = try await config(reference) { stored.append(object) }
        }
        return try request.files.parse(cluster: stored).checkedForApply().objects
    }

    /// Fetches a ConfigMap or Secret; nil if the cluster has none of this name. A Secret's values stay encrypted.
    /// With `isEarlier`, it has the values before the last change, and is nil if those are not kept.
    func config(_ reference: ConfigReference, isEarlier: Bool = false) async throws(CoterieError)
        -> ConfigObject?
    {
        let document: JSONValue
        do { document = try await client.query(.configData(reference)) } catch {
            if error.code == .notFound { return nil }
            throw error
        }
        var object = ConfigObject(reference, [:])
        guard let values = document[isEarlier ? "earlier" : "data"]?.objectValue else { return nil }
        for (key, value) in values.map({ ($0.key, $0.value) }) {
            guard let bytes = value.stringValue.flatMap({ Base64.decode($0) }) else {
                throw CoterieError(.failed, "the node's answer about \(reference) cannot be read")
            }
            object.data[key] = bytes
        }
        return object
    }

    /// Takes back the last change of a ConfigMap, in all the workloads that use it.
    public func undo(configMap name: String) async throws(CoterieError) {
        let reference: ConfigReference = ConfigReference(.configMap, name)
        guard let earlier = try await config(reference, isEarlier: true) else {
            throw CoterieError(.notFound, "no earlier values of \(reference) are kept", hint: "apply them")
        }
        try await client.schedule(.applyConfig(earlier, seconds: unixSeconds()), key: key)
    }

    private func apply(_ object: ManifestObject, _ onWarning: (String) -> Void) async throws
        -> ApplyResponse.Outcome
    {
        // Expanding a workload only validates its pods here. The cluster creates the pods itself.
        let pods: [PodSpec] = try Expansion.pods(of: [object]).map(\.spec)
        let command: SchedulingCommand
        var hasSetQueues: Bool = false
        switch object {
        case .scatterGather(let spec, let template):
            return try await applyScatterGather(spec, template: template, onWarning)
        case .pod:
            return try await client.schedule(.applyPods(pods, owner: nil), key: key) == .unchanged
                ? .unchanged : .created
        case .config(let config): command = .applyConfig(config, seconds: unixSeconds())
        case .volumeClaim(let spec): command = .applyClaim(spec, seconds: unixSeconds())
        case .service(let spec): command = .applyService(spec, seconds: unixSeconds())
        case .workload(let kind, let name, let workload):
            command = .workload(.apply(try await definition(of: workload, WorkloadID(kind: kind, name: name))))
            hasSetQueues = try await prepareQueues(of: workload, "\(kind) \(name)")
        }
        switch try await client.schedule(command, key: key) {
        case .created: return .created
        case .unchanged: return hasSetQueues ? .configured : .unchanged
        case .done, .notFound, .refused: return .configured
        }
    }

    /// Gives the tubes of a WorkQueue their `max-attempts` before its workers start. Returns whether that changed a tube.
    private func prepareQueues(of workload: Workload, _ subject: String) async throws(CoterieError) -> Bool {
        guard let attempts = workload.maxAttempts else { return false }
        var hasChanged: Bool = false
        for tube in workload.tubes {
            let present = try? await client.query(.queueSettings(tube))
            if present?["settings"]?["max-attempts"] == JSONValue(attempts) { continue }
            let answer = try await client.command(
                .queue(.setTube(name: tube, settings: ["max-attempts": "\(attempts)"])))
            if case .queue(.refused(let code, let message)) = answer {
                throw CoterieError(code, "\(subject): cannot set maxAttempts of \(tube): \(message)")
            }
            hasChanged = true
        }
        return hasChanged
    }

    /// Converts a manifest's workload to the definition that the cluster stores.
    private func definition(of workload: Workload, _ id: WorkloadID) async throws(CoterieError) -> WorkloadDefinition {
        var definition = WorkloadDefinition(
            id: id, replicas: workload.replicas, template: workload.template, seconds: unixSeconds())
        definition.setsReplicas = workload.hasNumber
        definition.rules = workload.rules
        definition.maxSurge = RollLimit(text: workload.maxSurge) ?? definition.maxSurge
        definition.maxUnavailable = RollLimit(text: workload.maxUnavailable) ?? definition.maxUnavailable
        definition.scaling = workload.scaling
        definition.minReadySeconds = workload.minReadySeconds
        definition.progressDeadlineSeconds = workload.progressDeadlineSeconds
        let setsGracePeriod: Bool = workload.setsGracePeriod && workload.template.takesJobs
        // A cluster below that level behaves as if it had both.
        if workload.skipsTrial || setsGracePeriod, try await client.usableLevel() >= FeatureLevel.judgedRollouts {
            (definition.skipsTrial, definition.setsGracePeriod) = (workload.skipsTrial, setsGracePeriod)
        }
        // Store the sources of `envFrom` and optional keys with the workload, so that its pods get keys that are added
        // later.
        if let sources = workload.variableSources { definition.template.variableSources = sources }
        return definition
    }
}

extension ManifestObject {
    fileprivate var usesClaims: Bool {
        if case .volumeClaim = self { return true }
        return ((try? Expansion.pods(of: [self])) ?? []).contains { !$0.spec.volumeClaims.isEmpty }
    }

    /// The names under which the response lists this object. A ScatterGather is listed as its pods.
    fileprivate var reportedNames: [ObjectName] {
        get throws(ManifestFailure) {
            guard case .scatterGather(let spec, _) = self else { return [ObjectName(kind: kind, name: name)] }
            return try spec.reportedNames
        }
    }
}

extension [ManifestObject] {
    /// The objects in the order in which to apply them: ConfigMaps and Secrets come last. A workload's template already
    /// contains the new values of its ConfigMaps and Secrets, so applying the workload replaces its pods once. If the
    /// ConfigMaps and Secrets came first, the pods would be replaced twice: for the changed values, and again for the
    /// changed template.
    fileprivate var inApplyOrder: [ManifestObject] {
        func isConfig(_ object: ManifestObject) -> Bool { if case .config = object { true } else { false } }
        return filter { !isConfig($0) } + filter(isConfig)
    }
}
