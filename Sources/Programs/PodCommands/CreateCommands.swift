// `coterie create secret` and `create configmap`, as kubectl has them: they write a manifest from their flags, and apply it.
import API
import ArgumentParser
import Client
import CommandKit
import EventLoop
import Glibc
import Model
import PatternKit
import Security
import Transport
import Wire

package struct CreateGroup: ParsableCommand {
    package static let configuration = CommandConfiguration(
        commandName: "create", abstract: "Create a Secret or a ConfigMap from files and values.",
        discussion: "Other objects come from manifests: see `coterie apply`. To start a cluster, see `coterie up`.",
        subcommands: [CreateSecretGroup.self, CreateConfigMap.self])

    package init() {}
}

package struct CreateSecretGroup: ParsableCommand {
    package static let configuration = CommandConfiguration(
        commandName: "secret", abstract: "Create a Secret.",
        subcommands: [CreateGenericSecret.self, CreateRegistrySecret.self, CreateTLSSecret.self])

    package init() {}
}

package struct CreateConfigMap: ParsableCommand {
    package static let configuration = CommandConfiguration(
        commandName: "configmap", abstract: "Create a ConfigMap from files and values.",
        discussion: "coterie create configmap site --from-file nginx.conf --from-literal colour=blue")
    @OptionGroup var object: CreatedObject
    @OptionGroup var sources: DataSources
    @OptionGroup(title: GlobalFlags.title) var global: GlobalFlags

    package init() {}

    package func run() throws { try object.create("ConfigMap", type: nil, try sources.read()) }
}

package struct CreateGenericSecret: ParsableCommand {
    package static let configuration = CommandConfiguration(
        commandName: "generic", abstract: "Create a Secret from files and values.",
        discussion: """
            coterie create secret generic db --from-file password=db-password.txt
            coterie create secret generic db --from-env-file .env --dry-run client -o yaml | coterie apply -f -
            """)
    @OptionGroup var object: CreatedObject
    @OptionGroup var sources: DataSources
    @Option(help: "The Secret's type.") var type = "Opaque"
    @OptionGroup(title: GlobalFlags.title) var global: GlobalFlags

    package init() {}

    package func run() throws { try object.create("Secret", type: type, try sources.read()) }
}

package struct CreateRegistrySecret: ParsableCommand {
    package static let configuration = CommandConfiguration(
        commandName: "docker-registry", abstract: "Create a Secret with the login to an image registry.",
        discussion: """
            coterie create secret docker-registry pull --docker-server registry.example.com --docker-username me --docker-password PASSWORD
            """)
    @OptionGroup var object: CreatedObject
    @Option(help: "The registry.") var dockerServer = "https://index.docker.io/v1/"
    @Option(help: "The user.") var dockerUsername: String
    @Option(parsing: .unconditional, help: "The password or token.") var dockerPassword: String
    @OptionGroup(title: GlobalFlags.title) var global: GlobalFlags

    package init() {}

    package func run() throws {
        let login: JSONValue = [
            "username": .string(dockerUsername), "password": .string(dockerPassword),
            "auth": .string(Base64.encode(Array("\(dockerUsername):\(dockerPassword)".utf8))),
        ]
        let file: JSONValue = ["auths": [dockerServer: login]]
        try object.create("Secret", type: "kubernetes.io/dockerconfigjson", [".dockerconfigjson": file.utf8])
    }
}

package struct CreateTLSSecret: ParsableCommand {
    package static let configuration = CommandConfiguration(
        commandName: "tls", abstract: "Create a Secret with a certificate and its key.",
        discussion: "coterie create secret tls site --cert site.crt --key site.key")
    @OptionGroup var object: CreatedObject
    @Option(help: "A PEM file with the certificate, and those of its issuers after it.", completion: .file())
    var cert: String
    @Option(help: "A PEM file with the certificate's private key.", completion: .file()) var key: String
    @OptionGroup(title: GlobalFlags.title) var global: GlobalFlagsButKey

    package init() {}

    package func run() throws {
        let certificate: [UInt8] = try readFile(cert, limit: Limits.manifestBytes)
        let privateKey: [UInt8] = try readFile(key, limit: Limits.manifestBytes)
        guard privateKey.firstRange(of: " ENCRYPTED ".utf8) == nil, privateKey.firstRange(of: ",ENCRYPTED".utf8) == nil
        else {
            throw CoterieError(.badInput, "\(key) has a passphrase", hint: "remove it with: openssl pkey")
        }
        do { _ = try ServerCertificate(file: cert, keyFile: key) } catch {
            throw CoterieError(
                .badInput, "\(cert) and \(key) are not a certificate and its key: \(error)",
                hint: "both must be regular files in PEM form")
        }
        try object.create("Secret", type: "kubernetes.io/tls", ["tls.crt": certificate, "tls.key": privateKey])
    }
}

struct CreatedObject: ParsableArguments {
    @Argument(help: "The name.") var name: String
    @Option(name: Namespace.flag, help: Namespace.help, transform: Namespace.init) var namespace: Namespace?
    @Option(help: ArgumentHelp("With client, only check the object.", valueName: "client|none")) var dryRun = "none"
    @Option(name: [.short, .long], help: "With --dry-run client, print the manifest: yaml or json.") var output: String?

    fileprivate func create(_ kind: String, type: String?, _ values: [String: [UInt8]]) throws {
        guard ["client", "none"].contains(dryRun), output == nil || dryRun == "client" else {
            throw CoterieError(.badInput, "create: --dry-run is client or none, and -o needs --dry-run client")
        }
        var (texts, encoded): (JSONMembers, JSONMembers) = ([], [])
        for (key, bytes) in values.sorted(by: { $0.key < $1.key }) {
            if type == nil, let text = String(validating: bytes, as: UTF8.self), !bytes.contains(0) {
                texts.text(key, text)
            } else {
                encoded.text(key, Base64.encode(bytes))
            }
        }
        var metadata: JSONMembers = .pairs(["name": .string(name)])
        metadata.text("namespace", namespace?.name)
        var members: JSONMembers = .pairs([
            "apiVersion": "v1", "kind": .string(kind), "metadata": .object(metadata),
            "data": .object(type == nil ? texts : encoded),
        ])
        members.text("type", type)
        if type == nil { members.object("binaryData", encoded) }
        let manifest = JSONValue.object(members)
        let request = try ApplyRequest(files: [ManifestFile(name: "create", text: Array(yamlText(manifest).utf8))])
        guard dryRun == "none" else {
            guard output != nil else { return ApplyCommand.report(try request.dryRun()) }
            return try OutputForm.parse(output).show(manifest, kind: kind)
        }
        let full: String = request.draft.objects.first?.name ?? name
        try Invocation.withClientAndLoop { client, loop in
            let existing: [JSONValue] = try await client.query(.objects(kind: kind)).list("items")
            guard !existing.contains(where: { $0["metadata"]?["name"] == .string(full) }) else {
                throw CoterieError(
                    .conflict, "\(kind.lowercased())/\(full) already exists",
                    hint: "to change it, add --dry-run client -o yaml and pipe that into: coterie apply -f -")
            }
            ApplyCommand.report(try await ClusterAPI(client, loop).apply(request) { writeError("coterie: \($0)") })
        }
    }
}

struct DataSources: ParsableArguments {
    @Option(help: ArgumentHelp("A key with its value; may be repeated.", valueName: "key=value"))
    var fromLiteral: [String] = []
    @Option(
        help: ArgumentHelp("A file, or all files of a directory; may be repeated.", valueName: "[key=]path"),
        completion: .file()) var fromFile: [String] = []
    @Option(help: ArgumentHelp("A file of KEY=VALUE lines; may be repeated.", valueName: "path"), completion: .file())
    var fromEnvFile: [String] = []

    /// Collects the keys and values from all sources. Errors do not quote values, which may be secrets.
    fileprivate func read() throws(CoterieError) -> [String: [UInt8]] {
        var values: [String: [UInt8]] = [:]
        func add(_ key: String, _ value: some Sequence<UInt8>) throws(CoterieError) {
            guard values.updateValue(Array(value), forKey: key) == nil else {
                throw CoterieError(.badInput, "create: the key \(key) is given twice")
            }
        }
        func pair(_ bytes: some Collection<UInt8>) -> (key: String, value: [UInt8])? {
            guard let equals = bytes.firstIndex(of: UInt8(ascii: "=")), equals != bytes.startIndex else { return nil }
            return (String(decoding: bytes[..<equals], as: UTF8.self), Array(bytes[equals...].dropFirst()))
        }
        func mode(_ path: String) -> mode_t {
            var info = stat()
            return stat(path, &info) == 0 ? info.st_mode & S_IFMT : 0
        }
        for literal in fromLiteral {
            guard let (key, value) = pair(literal.utf8) else {
                throw CoterieError(.badInput, "--from-literal: not of the form KEY=VALUE")
            }
            try add(key, value)
        }
        for source in fromFile {
            let named = pair(source.utf8)
            let path: String = named.map { String(decoding: $0.value, as: UTF8.self) } ?? source
            var paths: [String] = [path]
            if named == nil, mode(path) == S_IFDIR {
                if let problem = directoryProblem(path, mode: R_OK | X_OK) { throw CoterieError(.failed, problem) }
                paths = directoryEntries(path).map { path + "/" + $0 }.filter { mode($0) == S_IFREG }
            }
            for path in paths {
                let key: String = named?.key ?? String(path.split(separator: "/").last ?? "")
                try add(key, try readFile(path, limit: Limits.manifestBytes))
            }
        }
        for path in fromEnvFile {
            let bytes: [UInt8] = try readFile(path, limit: Limits.manifestBytes)
            let text = ByteOrderMark.dropped(from: bytes[...])
            for (number, whole) in text.split(separator: 10, omittingEmptySubsequences: false).enumerated() {
                let line = whole.dropLast(whole.last == 13 ? 1 : 0).drop { $0 == 32 || $0 == 9 }
                if line.isEmpty || line.first == UInt8(ascii: "#") { continue }
                guard let (key, value) = pair(line) else {
                    throw CoterieError(.badInput, "\(path):\(number + 1): not of the form KEY=VALUE")
                }
                try add(key, value)
            }
        }
        return values
    }
}
