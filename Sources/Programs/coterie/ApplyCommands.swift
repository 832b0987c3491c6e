// `coterie apply` and `coterie delete`: create or change what manifest files describe, and delete it.
import ArgumentParser
import Client
import Glibc
import Manifests
import Model
import Scheduling
import Wire

struct ApplyCommand: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "apply", abstract: "Create or change what manifest files describe.",
        discussion: """
            All files are checked before anything is sent. What is there already, and the same, stays as it is. The pods of a \
            Deployment, StatefulSet, DaemonSet, LeaderElection or WorkQueue follow its changes, and those of the ConfigMaps and \
            Secrets that they use; a single pod and the pods of a Job can not be changed. ConfigMaps and Secrets that no file \
            holds are taken from the cluster.

            With --wait it returns when the pods are ready, and says on the way why they are not. Jobs are not waited for. After \
            --timeout, if it is given, the exit code is 6.

            coterie apply -f cluster-configs/sidecar-logs.yaml
            coterie apply -f shop.yaml --wait --timeout 2m
            coterie apply -f shop.yaml --dry-run
            """)
    @Option(name: [.short, .customLong("file")], help: "A manifest; - is standard input; may be repeated.") var file:
        [String]
    @Flag(help: "Check and say what would be done.") var dryRun = false
    @Flag(help: "Wait until the pods are ready.") var wait = false
    @OptionGroup(title: GlobalFlags.title) var global: GlobalFlags

    func run() throws {
        let files = try ManifestFiles(file)
        let draft = try files.parse(mayLackObjects: true)
        for note in draft.notes { writeError("coterie: \(note)") }
        if dryRun {
            let names = try ApplyCommand.order(draft.objects).flatMap { object -> [(String, String)] in
                if case .scatterGather = object {
                    return try Expansion.pods(of: [object]).map { ("pod", $0.spec.name) }
                }
                return [(object.kind.lowercased(), object.name)]
            }
            ApplyCommand.report(names.map { ($0, $1, "would be applied") })
            return draft.noteMissing()
        }
        let awaited = wait ? draft.objects.compactMap { AwaitedObject(kind: $0.kind, name: $0.name) } : []
        try Invocation.withClientAndLoop { client, loop in
            let objects = try await files.parse(draft, in: client).objects
            var results: [(String, String, String)] = []
            for object in ApplyCommand.order(objects) { results += try await ApplyCommand.apply(object, client) }
            // There is one document, which is an error if the objects do not become ready.
            let isJSON = Invocation.options.json
            if !isJSON { ApplyCommand.report(results) }
            try await AwaitedObject.untilReady(awaited, client, loop) { object, _ in
                if !isJSON { writeOut("\(object.text) is ready\n") }
            }
            if isJSON { ApplyCommand.report(results) }
        }
    }

    /// ConfigMaps and Secrets come last. The pods of the files have their values already; if the cluster got the values first, it would
    /// replace the pods of a workload once for them, and a second time for its changed template.
    private static func order(_ objects: [ManifestObject]) -> [ManifestObject] {
        func isConfig(_ object: ManifestObject) -> Bool { if case .config = object { true } else { false } }
        return objects.filter { !isConfig($0) } + objects.filter(isConfig)
    }

    private static func report(_ results: [(kind: String, name: String, what: String)]) {
        let items = results.map { result -> JSONValue in
            ["kind": .string(result.kind), "name": .string(result.name), "result": .string(result.what)]
        }
        Invocation.show(["items": .array(items)]) { _ in results.map { "\($0.kind)/\($0.name) \($0.what)\n" }.joined() }
    }

    private static func apply(_ object: ManifestObject, _ client: ClusterClient) async throws -> [(
        String, String, String
    )] {
        let specs = try Expansion.pods(of: [object]).map(\.spec)
        let seconds = UInt64(max(0, time(nil)))
        let result: SchedulingResult
        switch object {
        case .config(let config): return try await keep(object, .applyConfig(config, seconds: seconds), client)
        case .volumeClaim(let spec): return try await keep(object, .applyClaim(spec, seconds: seconds), client)
        case .service(let spec): return try await keep(object, .applyService(spec, seconds: seconds), client)
        case .workload(let kind, let name, let workload):
            let id = WorkloadID(kind: kind, name: name)
            var seed = workload.seed(id, seconds: seconds)
            try await seed.record(workload.variableSources, client)
            return try await keep(object, .workload(.apply(seed)), client)
        case .scatterGather(let spec):
            let seed = GatherSeeds.seed(of: spec, id: spec.name)
            result = try await schedule(.createGather(seed, pods: specs), client)
        case .pod: result = try await schedule(.applyPods(specs, owner: nil), client)
        }
        let what =
            switch result {
            case .unchanged: "unchanged"
            case .created, .done, .notFound, .refused: "created"
            }
        return specs.map { ("pod", $0.name, what) }
    }

    /// Applies an object that the cluster keeps.
    private static func keep(
        _ object: ManifestObject, _ command: SchedulingCommand, _ client: ClusterClient
    ) async throws -> [(String, String, String)] {
        let what =
            switch try await schedule(command, client) {
            case .created: "created"
            case .unchanged: "unchanged"
            case .done, .notFound, .refused: "configured"
            }
        return [(object.kind.lowercased(), object.name, what)]
    }
}

extension Workload {
    /// The workload as the cluster keeps it.
    fileprivate func seed(_ id: WorkloadID, seconds: UInt64) -> WorkloadSeed {
        var seed = WorkloadSeed(id: id, replicas: replicas, template: template, seconds: seconds)
        seed.setsReplicas = hasNumber
        seed.rules = rules
        seed.maxSurge = RollLimit(text: maxSurge) ?? seed.maxSurge
        seed.maxUnavailable = RollLimit(text: maxUnavailable) ?? seed.maxUnavailable
        seed.scaling = scaling
        return seed
    }
}

/// Builds the description of a scatter-gather job that the cluster stores for people.
enum GatherSeeds {
    static func seed(of spec: ScatterGatherSpec, id: String) -> GatherSeed {
        let sharder =
            switch spec.sharder {
            case .lines(let count): "lines \(count)"
            case .shards(let count): "shards \(count)"
            case .bytes(let count): "bytes \(count)"
            case .index(let count): "index \(count)"
            case .arguments: "args"
            }
        var options = ["retries": "\(spec.retries)", "hedge": spec.hedge.description]
        if let deadline = spec.deadline { options["deadline"] = deadline.description }
        if let timeout = spec.shardTimeout { options["shard-timeout"] = timeout.description }
        if spec.unordered { options["unordered"] = "true" }
        return GatherSeed(
            id: id, client: hostName(), leaf: clipped(spec.leaf), merge: spec.merge.map(clipped), sharder: sharder,
            parallel: spec.parallel,
            minSuccess: spec.minSuccess, options: options)
    }

    private static func clipped(_ text: String) -> String {
        text.utf8.count <= SchedulingLimits.gatherTextBytes
            ? text : String(decoding: text.utf8.prefix(1_024), as: UTF8.self) + "…"
    }
}

struct DeleteCommand: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "delete", abstract: "Delete what files describe, or objects with their pods.",
        discussion:
            "coterie delete -f shop.yaml\ncoterie delete pod shop cart\ncoterie delete workqueue images\ncoterie delete pvc data"
    )
    @Option(name: [.short, .customLong("file")], help: "A manifest; - is standard input; may be repeated.") var file:
        [String] = []
    @Argument(help: "KIND, and one NAME or more.", completion: .list(KindName.words)) var target: [String] = []
    @OptionGroup(title: GlobalFlags.title) var global: GlobalFlags

    func run() throws {
        var targets: [(kind: String, name: String)] = []
        if file.isEmpty {
            guard !target.isEmpty else {
                throw CoterieError(
                    .badInput, "delete: KIND and NAME, or -f FILE, are needed", hint: "coterie delete pod NAME")
            }
            let kinds =
                ["Pod", "Gather", KindName.service, KindName.volumeClaim] + KindName.configs + KindName.patterns
            let isPaired = target.count == 1 || target[0].contains("/")
            let objects = isPaired ? target.map { [$0] } : target.dropFirst().map { [target[0], $0] }
            targets = try objects.map { try KindName.object($0, among: kinds, for: "delete") }
        } else {
            guard target.isEmpty else { throw CoterieError(.badInput, "delete: either -f FILE or KIND and NAME") }
            targets = try ManifestFiles.parse(file, mayLackObjects: true).objects.map { ($0.kind, $0.name) }
        }
        // The pods end first, because they use the claims.
        func isClaim(_ target: (kind: String, name: String)) -> Bool { target.kind == KindName.volumeClaim }
        let all = targets.filter { !isClaim($0) } + targets.filter(isClaim)
        try Invocation.withClientAndLoop { client, loop in
            var done: [JSONValue] = []
            for (kind, name) in all {
                switch kind {
                case "Pod": _ = try await schedule(.deletePods([name]), client)
                case _ where KindName.configs.contains(kind): try await ConfigRows.delete(kind, name, client)
                case KindName.service: _ = try await schedule(.deleteService(name), client)
                case KindName.volumeClaim: try await VolumeClaimRows.delete(name, client, loop)
                case "Gather", "ScatterGather":
                    // Cancel the job and then delete its record, so that the name is free again.
                    _ = try await schedule(.cancelGather(id: name), client)
                    _ = try await schedule(.forgetGather(id: name), client)
                default: _ = try await schedule(.deleteOwned(.pattern(kind: kind, name: name)), client)
                }
                done.append(["kind": .string(kind), "name": .string(name)])
                if !Invocation.options.json { writeOut("\(kind.lowercased())/\(name) deleted\n") }
            }
            if Invocation.options.json { Invocation.print(["deleted": .array(done)]) }
        }
    }
}

struct ValidateCommand: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "validate", abstract: "Check manifests, without a cluster.",
        discussion: """
            ConfigMaps and Secrets that no file holds are named: apply takes them from the cluster. So are fields of Kubernetes that are \
            accepted but have no effect here.

            coterie validate -f shop.yaml
            """)
    @Option(name: [.short, .customLong("file")], help: "A manifest; - is standard input; may be repeated.") var file:
        [String]
    @OptionGroup(title: GlobalFlags.title) var global: GlobalFlags

    func run() throws {
        let set = try ManifestFiles.parse(file, mayLackObjects: true)
        let pods = try Expansion.pods(of: set.objects)
        func item(_ kind: String, _ name: String) -> JSONValue { ["kind": .string(kind), "name": .string(name)] }
        let document: JSONValue = [
            "valid": true, "objects": .array(set.objects.map { item($0.kind, $0.name) }), "pods": JSONValue(pods.count),
            "missing": .array(set.missing.map { item($0.kind.rawValue, $0.name) }),
        ]
        Invocation.show(document) { _ in
            set.objects.map { "\($0.kind.lowercased())/\($0.name) is valid\n" }.joined()
        }
        for note in set.notes { writeError("coterie: \(note)") }
        set.noteMissing()
    }
}

struct ExpandCommand: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "expand", abstract: "Print the pods that patterns become, or the objects for Kubernetes.",
        discussion: """
            Secrets are not printed: pods refer to them, so apply needs their files too.

            coterie expand -f cluster-configs/work-queue.yaml
            coterie expand -f secrets.yaml -f shop.yaml > pods.yaml; coterie apply -f secrets.yaml -f pods.yaml

            With --for kubernetes it prints Deployments, Jobs and whatever else the patterns need there, also Secrets. Pods that use the \
            Coterie cluster get a credential that opens what their pattern needs and nothing else: the cluster is asked for it.

            coterie expand --for kubernetes -f cluster-configs/work-queue.yaml | kubectl apply -f -
            """)
    @Option(name: [.short, .customLong("file")], help: "A manifest; - is standard input; may be repeated.") var file:
        [String]
    @Option(name: .customLong("for"), help: "Where the output will run: coterie (default) or kubernetes.")
    var platform = Platform.coterie
    @OptionGroup(title: "For Kubernetes") var kubernetes: KubernetesFlags
    @OptionGroup(title: GlobalFlags.title) var global: GlobalFlags

    func run() throws {
        let objects = try ManifestFiles.parse(file).objects
        switch platform {
        case .coterie:
            try kubernetes.refuse()
            try printPods(of: objects)
        case .kubernetes: try kubernetes.print(objects)
        }
    }

    private func printPods(of objects: [ManifestObject]) throws {
        let pods = try Expansion.pods(of: objects).map(\.spec)
        var configMaps: [String: [String: [UInt8]]] = [:]
        var secrets: [String] = []
        for object in objects {
            guard case .config(let config) = object else { continue }
            switch config.reference.kind {
            case .configMap: configMaps[config.reference.name] = config.data
            case .secret: secrets.append(config.reference.name)
            }
        }
        if !secrets.isEmpty {
            let names = secrets.joined(separator: ", ")
            writeError(
                "coterie: not printed: Secret \(names). To apply these pods, give the Secret's file with another -f")
        }
        let claims = objects.volumeClaims + pods.flatMap(\.ownClaims)
        guard Invocation.options.json else {
            return writeOut(PodYAML.text(pods, configMaps: configMaps, claims: claims))
        }
        Invocation.print([
            "apiVersion": "v1", "kind": "PodList",
            "items": .array(pods.map { PodYAML.document($0, withDefaults: true) }),
            "configMaps": .array(PodYAML.configMapDocuments(pods, configMaps)),
            "volumeClaims": .array(claims.map { $0.document() }),
        ])
    }
}

struct ExplainCommand: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "explain", abstract: "Describe a kind or a field of it.",
        discussion: "coterie explain pod.spec.containers\ncoterie explain workqueue")
    @Argument(help: "KIND[.path]") var path: String
    @OptionGroup(title: GlobalFlags.title) var global: GlobalFlags

    func run() throws {
        let text = try Explain.text(path)
        Invocation.show(["path": .string(path), "text": .string(text)]) { _ in text }
    }
}
