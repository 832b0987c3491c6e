// What Coterie does on Kubernetes and nowhere else: credentials in Secrets, a probe for the kubelet, and the program for containers whose
// image lacks it.
import ArgumentParser
import Client
import ClusterCommands
import CommandKit
import Credentials
import Glibc
import Manifests
import Model
import NodeFiles
import Security
import PatternKit
import Transport
import Wire

enum KubernetesSecrets {
    /// Credentials in Secrets are valid for ten years, because nobody would renew them in time. They can still be
    /// revoked at once.
    static let validSeconds: UInt64 = 3_650 * 86_400

    /// The Secrets with the credentials that pods need. An existing credential is reused, so that the same command
    /// gives the same output.
    static func documents(_ needs: [KubernetesObjects.Credential], _ client: ClusterClient) async throws -> [JSONValue]
    {
        var documents: [JSONValue] = []
        let known = needs.isEmpty ? [] : try await client.query(.credentials).list("credentials")
        for need in needs {
            let allow = need.claims.map(\.description)
            let now = UInt64(max(0, time(nil)))
            let same = known.last { record in
                record.string("name") == need.secret && record.list("allow").compactMap(\.stringValue) == allow
                    && record.string("expires") > LogTime.seconds(milliseconds: (now + validSeconds / 2) * 1_000)
            }
            let key: String
            if let id = same.flatMap({ CredentialID(text: $0.string("id")) }) {
                key = try await CredentialCreate.key(of: id, client).text
            } else {
                var system = SystemRandomNumberGenerator()
                let credential = Credential(
                    id: CredentialID(system.next()), name: need.secret, allow: allow, created: now,
                    expires: now + validSeconds)
                key = try await CredentialCreate.issue(credential, client).text
            }
            // A cluster key is the credential's hash. So it is the same each time, and opens nothing in this cluster.
            let stored: String = need.isClusterKey ? try ContentHasher.digest(of: Array(key.utf8)).digits : key
            documents.append(need.document(key: stored))
        }
        return documents
    }
}

struct KubernetesFlags: ParsableArguments {
    @Option(help: "The image for containers that use the files of their host, localhost/host (default debian:12).")
    var image: String?
    @Option(
        help: ArgumentHelp(
            "An image that has the program coterie (default coterie:\(programVersion)).", valueName: "image"))
    var coterieImage: String?
    @Option(
        help: ArgumentHelp(
            "Where pods reach the Coterie cluster (default \(KubernetesTarget.defaultAddress)).", valueName: "address"))
    var service: String?
    @Option(help: ArgumentHelp("Who keeps the leases of electors: coterie (default) or kubernetes."))
    var lease: Platform?
    @Flag(help: "Leave out all Secrets, for an output that others may read. Says how to make them.")
    var withoutSecrets = false

    /// Throws if an option was given that has a meaning for Kubernetes only.
    func refuse() throws(CoterieError) {
        let given = [
            ("--image", image != nil), ("--coterie-image", coterieImage != nil), ("--service", service != nil),
            ("--lease", lease != nil), ("--without-secrets", withoutSecrets),
        ]
        guard let first = given.first(where: \.1) else { return }
        throw CoterieError(.badInput, "expand: \(first.0) needs --for kubernetes")
    }

    private func target() throws(CoterieError) -> KubernetesTarget {
        var target = KubernetesTarget(coterieImage: coterieImage ?? "coterie:\(programVersion)")
        if let image { target.hostImage = image }
        for (flag, image) in [("--image", target.hostImage), ("--coterie-image", target.coterieImage)] {
            guard ImageReference(image) != nil, !ImageReference.isHost(image) else {
                throw CoterieError(.badInput, "\(flag) \(image): not the name of an image", hint: "such as debian:12")
            }
        }
        if let service {
            guard Endpoint(text: service) != nil else {
                throw CoterieError(.badInput, "--service \(service): not an address", hint: "such as coterie:7630")
            }
            target.address = service
        }
        target.usesLeases = lease == .kubernetes
        return target
    }

    func print(_ set: ManifestSet) throws {
        try KubernetesObjects.check(set)
        let output = KubernetesObjects(set, target: try target(), withSecrets: !withoutSecrets)
        for note in output.notes { writeError("coterie: \(note)") }
        if withoutSecrets || output.credentials.isEmpty {
            for need in output.credentials {
                let claims = need.claims.map(\.description).joined(separator: ",")
                let namespace = need.namespace.map { " -n \($0)" } ?? ""
                let command: String =
                    need.isClusterKey
                    ? "keygen --for kubernetes --secret \(need.secret) | kubectl create"
                    : "credential create --for kubernetes --name \(need.secret) --allow '\(claims)' | kubectl apply"
                writeError(
                    "coterie: not printed: Secret \(need.secret). Make it with: coterie \(command)\(namespace) -f -")
            }
            return KubernetesFlags.show(output.documents)
        }
        do {
            try Invocation.withClient { client in
                KubernetesFlags.show(
                    try await KubernetesSecrets.documents(output.credentials, client) + output.documents)
            }
        } catch let error as CoterieError where error.code == .noCluster || error.code == .unavailable {
            throw CoterieError(
                error.code, "the pods need a credential of the Coterie cluster: \(error.message)",
                hint:
                    "run this in one of its pods: kubectl exec -i coterie-0 -- coterie expand --for kubernetes -f - < FILE; or leave Secrets out: --without-secrets"
            )
        }
    }

    private static func show(_ documents: [JSONValue]) {
        Invocation.show(["apiVersion": "v1", "kind": "List", "items": .array(documents)]) { _ in
            YAMLWriter.text(documents)
        }
    }
}

package struct ProbeCommand: StrictCommand {
    package static let configuration = CommandConfiguration(
        commandName: "probe", abstract: "Exit with 0 if something answers at an address of this pod.",
        discussion: """
            For the probes of Kubernetes, which come from outside the pod and do not reach its localhost: as the command of an exec probe.

            coterie probe 127.0.0.1:4040
            """)
    @Argument(help: ArgumentHelp("HOST:PORT", valueName: "address")) var target: String
    @OptionGroup(title: GlobalFlags.title) var global: GlobalFlags

    package init() {}

    package func run() throws {
        let address = try resolveAddress(target, for: "the address")
        guard PortProbe.answers(address) else { throw CoterieError(.unavailable, "nothing answers at \(target)") }
    }
}

package struct SupplyCommand: StrictCommand {
    package static let configuration = CommandConfiguration(
        commandName: "supply", abstract: "Copy this program to a directory, for containers whose image lacks it.",
        discussion: """
            The first container of a pod does this on Kubernetes, with a volume that the others have too.

            coterie supply /run/coterie/bin
            """)
    @Argument(help: "The directory, which exists.", completion: .directory) package var directory: String
    @OptionGroup(title: GlobalFlags.title) var global: GlobalFlags

    package init() {}

    package func run() throws {
        let program = try readFile(AgentOptions.Programs.found.staticCoterie ?? "/proc/self/exe", limit: 1 << 30)
        try writeFileDurably(directory + "/coterie", program, mode: 0o755)
        // A worker node starts its pods with this program. Users' own images of Coterie may lack it.
        let starter: String = AgentOptions.Programs.found.initProcess
        guard access(starter, X_OK) == 0 else { return }
        try writeFileDurably(directory + "/coterie-init", try readFile(starter, limit: 1 << 30), mode: 0o755)
    }
}
