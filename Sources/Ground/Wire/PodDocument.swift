// Converts the specification of a pod to the form of Kubernetes, for `get`, `describe`, `expand` and the console.
// Values and files from a ConfigMap or Secret appear as references to that object, never with their content.
import Model

extension PodSpec {
    /// The `spec` of a Pod. With `withDefaults`, includes fields that have their default value, as Kubernetes prints
    /// objects of the cluster. Without it, contains only what a person would write.
    public func document(withDefaults: Bool) -> JSONValue {
        PodDocumentWriter(pod: name, withDefaults: withDefaults).specification(self)
    }
}

private struct PodDocumentWriter {
    let pod: String
    let withDefaults: Bool

    func specification(_ spec: PodSpec) -> JSONValue {
        var members = JSONMembers()
        members.text("nodeName", spec.nodeName)
        members.dictionary("nodeSelector", spec.nodeSelector)
        if withDefaults || spec.restartPolicy != .always { members.text("restartPolicy", spec.restartPolicy.rawValue) }
        members.value(
            "terminationGracePeriodSeconds", seconds(spec.terminationGracePeriod, unless: PodSpec.defaultGracePeriod))
        members.value("activeDeadlineSeconds", spec.activeDeadline.flatMap { seconds($0) })
        members.flag("hostNetwork", spec.hostNetwork)
        members.text("dnsPolicy", spec.annotations[PodSpec.dnsPolicyAnnotation])
        members.text("hostname", spec.hostname)
        var groups = JSONMembers()
        groups.value("fsGroup", spec.groups.ofVolumes.map { JSONValue($0) })
        groups.items("supplementalGroups", spec.groups.supplemental.map { JSONValue($0) })
        members.object("securityContext", groups)
        members.value("affinity", affinity(spec.affinity))
        members.items(
            "hostAliases",
            spec.hostAliases.map { ["ip": .string($0.address), "hostnames": .strings($0.names)] })
        members.items("imagePullSecrets", spec.pullSecrets.map { ["name": .string($0)] })
        members.items("initContainers", spec.initContainers.map(container))
        members.items("containers", spec.containers.map(container))
        members.items("volumes", spec.volumes.map(volume))
        return .object(members)
    }

    // MARK: - Containers

    private func container(_ container: ContainerSpec) -> JSONValue {
        var members = JSONMembers()
        members.text("name", container.name)
        members.text("image", container.image)
        if container.pullPolicy != .ifNotPresent { members.text("imagePullPolicy", container.pullPolicy.rawValue) }
        if container.restartAlways { members.text("restartPolicy", "Always") }
        members.texts("command", container.command)
        members.texts("args", container.arguments)
        members.text("workingDir", container.workingDirectory)
        members.items(
            "ports",
            container.ports.map { port in
                var members = JSONMembers()
                members.text("name", port.name)
                members.value("containerPort", JSONValue(port.port))
                members.value("hostPort", port.hostPort.map { JSONValue($0) })
                return .object(members)
            })
        members.items("env", container.environment.map(variable))
        var limits = JSONMembers()
        limits.text("cpu", container.resources.cpuMilli.map { "\($0)m" })
        limits.text("memory", container.resources.memoryBytes.map { String($0) })
        limits.text("ephemeral-storage", container.resources.storageBytes.map { String($0) })
        if container.resources.gpus > 0 {
            limits.value(
                container.resources.gpuVendor?.resource ?? GPUVendor.anyResource, JSONValue(container.resources.gpus))
        }
        var requests = JSONMembers()
        requests.text("cpu", container.resources.requestedCPUMilli.map { "\($0)m" })
        requests.text("memory", container.resources.requestedMemoryBytes.map { String($0) })
        var resources = JSONMembers()
        resources.object("limits", limits)
        resources.object("requests", requests)
        members.object("resources", resources)
        members.value("securityContext", securityContext(container.rights))
        members.items("volumeMounts", container.mounts.map(mount))
        members.value("startupProbe", container.startupProbe.map(probe))
        members.value("livenessProbe", container.livenessProbe.map(probe))
        members.value("readinessProbe", container.readinessProbe.map(probe))
        var lifecycle = JSONMembers()
        lifecycle.value("postStart", container.postStart.map(hook))
        lifecycle.value("preStop", container.preStop.map(hook))
        members.object("lifecycle", lifecycle)
        return .object(members)
    }

    private func affinity(_ affinity: Affinity) -> JSONValue? {
        guard affinity != Affinity() else { return nil }
        let key = "requiredDuringSchedulingIgnoredDuringExecution"
        func requirements(_ list: [LabelRequirement]) -> JSONValue {
            let items = list.map { requirement -> JSONValue in
                var members = JSONMembers()
                members.text("key", requirement.key)
                members.text("operator", requirement.relation.rawValue)
                members.texts("values", requirement.values)
                return .object(members)
            }
            return ["matchExpressions": .array(items)]
        }
        func pods(_ list: [Affinity.Neighbours]) -> JSONValue? {
            guard !list.isEmpty else { return nil }
            let items = list.map { pods -> JSONValue in
                ["labelSelector": requirements(pods.labels), "topologyKey": .string(pods.place)]
            }
            return [key: .array(items)]
        }
        var members = JSONMembers()
        if !affinity.nodes.isEmpty {
            let terms = JSONValue.array(affinity.nodes.map(requirements))
            members.value("nodeAffinity", [key: ["nodeSelectorTerms": terms]])
        }
        members.value("podAffinity", pods(affinity.together))
        members.value("podAntiAffinity", pods(affinity.apart))
        return .object(members)
    }

    private func securityContext(_ rights: ContainerRights) -> JSONValue? {
        guard rights != ContainerRights() else { return nil }
        var members = JSONMembers()
        members.value("runAsUser", rights.user.map { JSONValue($0) })
        members.value("runAsGroup", rights.group.map { JSONValue($0) })
        members.flag("runAsNonRoot", rights.mustNotBeRoot)
        members.flag("readOnlyRootFilesystem", rights.hasReadOnlyRoot)
        if rights.neverGainsRights { members.value("allowPrivilegeEscalation", .bool(false)) }
        var capabilities = JSONMembers()
        capabilities.texts("drop", rights.dropped)
        capabilities.texts("add", rights.added)
        members.object("capabilities", capabilities)
        return .object(members)
    }

    private func variable(_ variable: EnvironmentVariable) -> JSONValue {
        let name = JSONValue.string(variable.name)
        if case .literal(let text) = variable.value { return ["name": name, "value": .string(text)] }
        return ["name": name, "valueFrom": .object([reference(variable.value)])]
    }

    /// Where the value of a variable or a file comes from.
    private func reference(_ source: EnvironmentVariable.Source) -> JSONValue.Member {
        switch source {
        case .literal(let text): return .init("value", .string(text))
        case .field(let path): return .init("fieldRef", ["fieldPath": .string(path)])
        case .key(let key, let object, _):
            return .init(
                object.kind == .secret ? "secretKeyRef" : "configMapKeyRef",
                ["name": .string(object.name), "key": .string(key)])
        case .resource(let name, let container, let divisor):
            var members = JSONMembers()
            members.text("containerName", container)
            members.text("resource", name)
            // Write binary divisors with their suffix, because Kubernetes accepts `1Mi` as a divisor but not `1048576`.
            let binary = zip(["Ki", "Mi", "Gi", "Ti"], [10, 20, 30, 40]).first { divisor == 1 << $0.1 }
            members.text("divisor", name.hasSuffix("cpu") ? "\(divisor)m" : binary.map { "1" + $0.0 } ?? "\(divisor)")
            return .init("resourceFieldRef", .object(members))
        }
    }

    private func mount(_ mount: VolumeMount) -> JSONValue {
        var members = JSONMembers()
        members.text("name", mount.name)
        members.text("mountPath", mount.mountPath)
        members.flag("readOnly", mount.readOnly)
        members.text("subPath", mount.subPath)
        return .object(members)
    }

    private func probe(_ probe: Probe) -> JSONValue {
        var members = action(probe.action)
        let usual = Probe(action: probe.action)
        members.value("initialDelaySeconds", seconds(probe.initialDelay, unless: usual.initialDelay))
        members.value("periodSeconds", seconds(probe.period, unless: usual.period))
        members.value("timeoutSeconds", seconds(probe.timeout, unless: usual.timeout))
        if withDefaults || probe.successThreshold != usual.successThreshold {
            members.value("successThreshold", JSONValue(probe.successThreshold))
        }
        if withDefaults || probe.failureThreshold != usual.failureThreshold {
            members.value("failureThreshold", JSONValue(probe.failureThreshold))
        }
        return .object(members)
    }

    private func action(_ action: Probe.Action) -> JSONMembers {
        var members = JSONMembers()
        switch action {
        case .exec(let command): return .pairs(["exec": ["command": .strings(command)]])
        case .tcp(let port): return .pairs(["tcpSocket": ["port": JSONValue(port)]])
        case .http(let path, let port, let headers):
            members.text("path", path)
            members.value("port", JSONValue(port))
            members.items("httpHeaders", headers.map { ["name": .string($0.name), "value": .string($0.value)] })
            return .pairs(["httpGet": .object(members)])
        case .grpc(let port, let service):
            members.value("port", JSONValue(port))
            members.text("service", unlessEmpty: service)
            return .pairs(["grpc": .object(members)])
        }
    }

    private func hook(_ hook: LifecycleHook) -> JSONValue {
        switch hook {
        case .run(let action): .object(self.action(action))
        case .sleep(let span): ["sleep": ["seconds": seconds(span) ?? 0]]
        }
    }

    /// A duration in whole seconds, rounded up, because Kubernetes has no fractions. Nil for a default value that is
    /// not shown.
    private func seconds(_ span: TimeSpan, unless usual: TimeSpan? = nil) -> JSONValue? {
        if span == usual, !withDefaults { return nil }
        return .int(span.nanoseconds / 1_000_000_000 + (span.nanoseconds % 1_000_000_000 > 0 ? 1 : 0))
    }

    // MARK: - Volumes

    private func volume(_ volume: Volume) -> JSONValue {
        .object(JSONMembers.pairs(["name": .string(volume.name)]) + source(volume.source, of: volume, isPart: false))
    }

    /// `isPart` selects the form that a source has inside a projected volume.
    private func source(_ source: Volume.Source, of volume: Volume, isPart: Bool) -> JSONMembers {
        var members = JSONMembers()
        var defaultMode = JSONMembers()
        if !isPart { defaultMode.value("defaultMode", volume.modes.standard.map { JSONValue($0) }) }
        func item(_ path: String, _ members: JSONMembers) -> JSONValue {
            var members = members
            members.value("mode", volume.modes.byPath[path].map { JSONValue($0) })
            return .object(members)
        }
        switch source {
        case .emptyDir(let inMemory, let sizeLimit):
            var fields = JSONMembers()
            if inMemory { fields.text("medium", "Memory") }
            fields.text("sizeLimit", sizeLimit.map { String($0) })
            members.value("emptyDir", .object(fields))
        case .hostPath(let path, let type):
            var fields = JSONMembers()
            fields.text("path", path)
            fields.text("type", type)
            members.value("hostPath", .object(fields))
        case .files(let files, let origin):
            let name = pod + "." + volume.name
            let paths = Dictionary(uniqueKeysWithValues: files.keys.map { ($0, $0) })
            let origin = origin ?? FileOrigin(ConfigReference(.configMap, name), items: paths)
            var fields = JSONMembers()
            let isSecret = origin.object.kind == .secret
            fields.text(isSecret && !isPart ? "secretName" : "name", origin.object.name)
            fields.items(
                "items",
                origin.items.sorted { $0.key < $1.key }.map { path, key in
                    item(path, .pairs(["key": .string(key), "path": .string(path)]))
                })
            fields.flag("optional", origin.isOptional)
            fields += defaultMode
            members.value(isSecret ? "secret" : "configMap", .object(fields))
        case .claim(let use):
            var fields = JSONMembers()
            fields.text("claimName", use.claim(ofPod: pod))
            fields.flag("readOnly", use.isReadOnly)
            members.value("persistentVolumeClaim", .object(fields))
        case .fields(let fields):
            let items = fields.sorted { $0.key < $1.key }.map {
                item($0.key, [.init("path", .string($0.key)), reference($0.value)])
            }
            members.value("downwardAPI", .object(JSONMembers.pairs(["items": .array(items)]) + defaultMode))
        case .projected(let parts):
            let sources = parts.map { JSONValue.object(self.source($0, of: volume, isPart: true)) }
            members.value("projected", .object(JSONMembers.pairs(["sources": .array(sources)]) + defaultMode))
        }
        return members
    }
}

extension JSONValue {
    /// An object whose values are texts, sorted by key.
    public init(_ map: [String: String]) {
        self = .object(map.sorted { $0.key < $1.key }.map { Member($0.key, .string($0.value)) })
    }
}
