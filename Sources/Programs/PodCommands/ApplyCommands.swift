// `coterie apply` and `coterie delete`: create or change what manifest files describe, and delete it.
import API
import ArgumentParser
import Client
import CommandKit
import EventLoop
import Glibc
import Manifests
import Model
import Wire

package struct ApplyCommand: ParsableCommand {
    package static let configuration = CommandConfiguration(
        commandName: "apply", abstract: "Create or change what manifest files describe.",
        discussion: """
            All files are checked before anything is sent. What is there already, and the same, stays as it is. The pods of a \
            Deployment, StatefulSet, DaemonSet, LeaderElection or WorkQueue follow its changes, and those of the ConfigMaps and \
            Secrets that they use; a single pod and the pods of a Job cannot be changed. ConfigMaps and Secrets that no file \
            holds are taken from the cluster.

            With --wait it returns when the pods are ready, also those that a ConfigMap or Secret has changed, and says on the way why \
            they are not. Jobs are not waited for. If a roll-out fails, the exit code is 1; after --timeout, if it is given, it is 6.

            coterie apply -f cluster-configs/sidecar-logs.yaml
            coterie apply -f shop.yaml --wait --timeout 2m
            coterie apply -f shop.yaml --dry-run
            """)
    @Option(
        name: [.short, .customLong("file")],
        help: "A manifest or a directory of them; - is standard input; may be repeated.") var file: [String]
    @Option(name: Namespace.flag, help: "The namespace of the objects.", transform: Namespace.init)
    var namespace: Namespace?
    @Flag(help: "Check and say what would be done.") var dryRun = false
    @Flag(help: "Wait until the pods are ready.") var wait = false
    @Flag(help: "Leave out the kinds and fields that Coterie lacks, with a warning.") var skipUnsupported = false
    @OptionGroup(title: GlobalFlags.title) var global: GlobalFlags

    package init() {}

    package func run() throws {
        let request = try ApplyRequest(
            files: ManifestFiles.read(file, skipsUnsupported: skipUnsupported, namespace: namespace))
        let draft = request.draft
        for note in draft.notes { writeError("coterie: \(note)") }
        if dryRun {
            ApplyCommand.report(try request.dryRun())
            return draft.noteMissing()
        }
        let awaited = wait ? draft.objects.compactMap { AwaitedObject(kind: $0.kind, name: $0.name) } : []
        try Invocation.withClientAndLoop { client, loop in
            let results = try await ClusterAPI(client, loop).apply(request) { writeError("coterie: \($0)") }
            // With `--json`, print only one document, after the wait. It is an error document if the objects do not
            // become ready.
            let isJSON = Invocation.options.json
            if !isJSON { ApplyCommand.report(results) }
            let users: [AwaitedObject] = wait ? try await AwaitedObject.users(of: results, client) : []
            try await AwaitedObject.untilReady(awaited + users.filter { !awaited.contains($0) }, client, loop) {
                object, _ in
                if !isJSON { writeOut("\(object.text) is ready\n") }
            }
            if isJSON { ApplyCommand.report(results) }
        }
    }

    static func report(_ response: ApplyResponse) {
        let items = response.items.map { item -> JSONValue in
            [
                "kind": .string(item.object.kind.lowercased()), "name": .string(item.object.name),
                "result": .string(item.outcome.rawValue),
            ]
        }
        Invocation.show(["items": .array(items)]) { _ in
            response.items.map { "\($0.object) \($0.outcome.rawValue)\n" }.joined()
        }
    }
}

package struct DeleteCommand: ParsableCommand {
    package static let configuration = CommandConfiguration(
        commandName: "delete", abstract: "Delete what files describe, or objects with their pods.",
        discussion:
            "coterie delete -f shop.yaml\ncoterie delete pod shop cart\ncoterie delete workqueue images\ncoterie delete pvc data"
    )
    @Option(
        name: [.short, .customLong("file")],
        help: "A manifest or a directory of them; - is standard input; may be repeated.") var file: [String] = []
    @Argument(help: "KIND, and one NAME or more.", completion: .list(KindName.words)) var target: [String] = []
    @Option(name: [.customShort("l"), .long], help: "The pods or workloads of KIND with these labels.")
    var selector: String?
    @Option(name: Namespace.flag, help: Namespace.help, transform: Namespace.init) var namespace: Namespace?
    @Flag(help: "Leave out the kinds and fields that Coterie lacks, with a warning.") var skipUnsupported = false
    @OptionGroup(title: GlobalFlags.title) var global: GlobalFlags

    package init() {}

    package func run() throws {
        let request: DeleteRequest
        let selection: ObjectSelection?
        if file.isEmpty {
            guard !target.isEmpty else {
                throw CoterieError(
                    .badInput, "delete: KIND and NAME, or -f FILE, are needed", hint: "coterie delete pod NAME")
            }
            let kinds =
                ["Pod", "Gather", KindName.service, KindName.volumeClaim] + KindName.configs + KindName.patterns
            selection = try ObjectSelection(
                target, selector: selector, namespace: namespace, among: kinds, for: "delete")
            request = DeleteRequest(objects: [], claimTimeout: Invocation.options.timeout)
        } else {
            guard target.isEmpty else { throw CoterieError(.badInput, "delete: either -f FILE or KIND and NAME") }
            guard selector == nil else { throw CoterieError(.badInput, "delete: -l does not go with -f") }
            selection = nil
            request = try DeleteRequest(
                files: ManifestFiles.read(file, skipsUnsupported: skipUnsupported, namespace: namespace),
                claimTimeout: Invocation.options.timeout)
        }
        try Invocation.withClientAndLoop { client, loop in
            let isJSON = Invocation.options.json
            var request = request
            if let selection { request.objects = try await selection.objects(client) }
            if request.objects.isEmpty, selection != nil { writeError("coterie: no object has these labels") }
            let response = try await ClusterAPI(client, loop).delete(request) { object, keepers in
                if !isJSON { writeOut("\(object) deleted\(keepersNote(keepers))\n") }
            }
            if isJSON { Invocation.print(["deleted": .array(response.documents)]) }
        }
    }
}

package struct ValidateCommand: ParsableCommand {
    package static let configuration = CommandConfiguration(
        commandName: "validate", abstract: "Check manifests, without a cluster.",
        discussion: """
            ConfigMaps and Secrets that no file holds are named: apply takes them from the cluster. So are fields of Kubernetes that are \
            accepted but have no effect here.

            coterie validate -f shop.yaml
            """)
    @Option(
        name: [.short, .customLong("file")],
        help: "A manifest or a directory of them; - is standard input; may be repeated.") var file: [String]
    @Flag(help: "Leave out the kinds and fields that Coterie lacks, with a warning.") var skipUnsupported = false
    @OptionGroup(title: GlobalFlags.title) var global: GlobalFlags

    package init() {}

    package func run() throws {
        let set = try ManifestFiles.parse(file, mayLackObjects: true, skipsUnsupported: skipUnsupported)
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

package struct ExpandCommand: ParsableCommand {
    package static let configuration = CommandConfiguration(
        commandName: "expand", abstract: "Print the pods that patterns become, or the objects for Kubernetes.",
        discussion: """
            Secrets are not printed: pods refer to them, so apply needs their files too.

            coterie expand -f cluster-configs/work-queue.yaml
            coterie expand -f secrets.yaml -f shop.yaml > pods.yaml; coterie apply -f secrets.yaml -f pods.yaml

            With --for kubernetes it prints Deployments, Jobs and whatever else the patterns need there, also Secrets. Pods that use the \
            Coterie cluster get a credential that opens what their pattern needs and nothing else: the cluster is asked for it.

            coterie expand --for kubernetes -f cluster-configs/work-queue.yaml | kubectl apply -f -
            """)
    @Option(
        name: [.short, .customLong("file")],
        help: "A manifest or a directory of them; - is standard input; may be repeated.") var file: [String]
    @Option(name: .customLong("for"), help: "Where the output will run: coterie (default) or kubernetes.")
    var platform = Platform.coterie
    @OptionGroup(title: "For Kubernetes") var kubernetes: KubernetesFlags
    @OptionGroup(title: GlobalFlags.title) var global: GlobalFlags

    package init() {}

    package func run() throws {
        let set = try ManifestFiles.parse(file, skipsUnsupported: platform == .kubernetes)
        for case .scatterGather(let spec, _) in set.objects where spec.here != nil {
            throw CoterieError(
                .badInput, "ScatterGather \(spec.name): plain pods cannot run under your account, as here asks",
                hint: "apply the manifest, or mount the directory as a volume of its template")
        }
        for case .scatterGather(let spec, _) in set.objects where spec.hasSources {
            throw CoterieError(
                .badInput, "ScatterGather \(spec.name): expanded pods cannot take data from another job",
                hint: "apply the manifest, or leave out fromJob, fileFrom, each and after")
        }
        // Worker nodes on Kubernetes know their image, but not the volumes and variables of a template.
        for case .scatterGather(let spec, let template) in set.objects
        where spec.cache && (platform == .coterie || template != nil) {
            throw CoterieError(
                .badInput, "ScatterGather \(spec.name): the cache cannot tell what expanded pods run in",
                hint: "apply the manifest, or leave out cache")
        }
        // The notes name manifest fields that have no effect in Coterie. Print them only if the output drops those
        // fields. That is the case for all output for Coterie, and for a ScatterGather on Kubernetes; other objects for
        // Kubernetes keep the fields.
        if platform == .coterie || set.objects.contains(where: { $0.kind == "ScatterGather" }) {
            for note in set.notes { writeError("coterie: \(note)") }
        }
        switch platform {
        case .coterie:
            try kubernetes.refuse()
            try printPods(of: set.printableObjects)
        case .kubernetes: try kubernetes.print(set)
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
        let services: [ServiceSpec] = objects.compactMap { if case .service(let spec) = $0 { spec } else { nil } }
        guard Invocation.options.json else {
            return writeOut(PodYAML.text(pods, configMaps: configMaps, claims: claims, services: services))
        }
        Invocation.print([
            "apiVersion": "v1", "kind": "PodList",
            "items": .array(pods.map { PodYAML.document($0, withDefaults: true) }),
            "configMaps": .array(PodYAML.configMapDocuments(pods, configMaps)),
            "volumeClaims": .array(claims.map { $0.document() }), "services": .array(services.map(PodYAML.document)),
        ])
    }
}

package struct ExplainCommand: ParsableCommand {
    package static let configuration = CommandConfiguration(
        commandName: "explain", abstract: "Describe a kind or a field of it.",
        discussion: "coterie explain pod.spec.containers\ncoterie explain workqueue")
    @Argument(help: "KIND[.path]") var path: String
    @OptionGroup(title: GlobalFlags.title) var global: GlobalFlags

    package init() {}

    package func run() throws {
        let text = try Explain.text(path)
        Invocation.show(["path": .string(path), "text": .string(text)]) { _ in text }
    }
}
