// `coterie image …`: brings images to the cluster. Access to registries, including their logins, is left to `skopeo`.
import ArgumentParser
import Client
import CommandKit
import EventLoop
import Glibc
import Images
import Model
import NodeFiles
import Pods
import Scheduling
import Security
import Transport
import Wire

package struct ImageGroup: ParsableCommand {
    package static let configuration = CommandConfiguration(
        commandName: "image", abstract: "Images for containers. One import serves the whole cluster.",
        discussion: """
            A container names its image by `image:`, as in Kubernetes. What the cluster does not know yet is pulled from its registry \
            when a pod needs it. Nodes get images from each other, so that no registry is needed for what was imported.

            docker save shop:1.4 | coterie image import -
            coterie image pull nginx:1.25
            coterie image list
            """,
        subcommands: [
            ImageList.self, ImageImport.self, ImagePull.self, ImageRemove.self, ImageFetch.self, ImageHandOver.self,
        ])

    package init() {}
}

struct ImageList: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "list", abstract: "List the images that the cluster knows by name.",
        discussion: "coterie image list\ncoterie image list --json")
    @Option(help: "List instead the root file systems that an older release kept in this data directory.")
    var data: String?
    @OptionGroup(title: GlobalFlags.title) var global: GlobalFlags

    /// Lists the root file systems that an older release kept in a data directory, in that release's format. Needs no
    /// cluster.
    private func listRootFileSystems(in data: String) throws {
        var names = ["localhost/host"]
        if let files = listDirectory(data + "/images") {
            names += files.map(\.name)
        } else if errno != ENOENT || access(data, F_OK) != 0 {
            throw CoterieError(
                .badInput, "cannot read \(data)/images: \(errnoText())", hint: "--data names a node's data directory")
        }
        let images = names.filter { !$0.hasPrefix(".") && !["blobs", "layers"].contains($0) }.sorted()
        Invocation.show(["images": .array(images.map { .string($0) })]) { _ in images.map { $0 + "\n" }.joined() }
        writeError("coterie: pods now use imported or pulled images; list those without --data")
    }

    func run() throws {
        if let data { return try listRootFileSystems(in: data) }
        try Invocation.withClient { client in
            let document = try await client.query(.images)
            Invocation.show(document) { document in
                var table = Table("NAME", "DIGEST", "SIZE", "AGE")
                for image in document.list("images") {
                    let name = image["name"]?.stringValue ?? ""
                    table.add(
                        ImageReference(name)?.shortName ?? name, String(image.string("digest").dropFirst(7).prefix(12)),
                        size(UInt64(image.int("bytes"))), image["createdAt"]?.stringValue.flatMap(ago) ?? "-")
                }
                return table.text()
            }
        }
    }
}

private func size(_ bytes: UInt64) -> String { "\((bytes + (1 << 19)) >> 20) MiB" }

private func reference(_ name: String) throws(CoterieError) -> ImageReference {
    guard let reference = ImageReference(name) else {
        throw CoterieError(
            .badInput, "\(name) cannot be the name of an image",
            hint: "such as nginx:1.25 or registry.example.com/team/app")
    }
    return reference
}

/// Makes a temporary directory for an image, which can be large: in `$TMPDIR` or else `/tmp`.
private func withImageDirectory(_ body: (String) async throws -> Void) async throws {
    let parent = environmentVariable("TMPDIR") ?? "/tmp"
    var template = Array((parent + "/coterie-image-XXXXXX").utf8CString)
    guard mkdtemp(&template) != nil else {
        throw CoterieError(.failed, "cannot make a directory in \(parent): \(errnoText())", hint: "set TMPDIR")
    }
    let path = String(decoding: template.prefix { $0 != 0 }.map { UInt8(bitPattern: $0) }, as: UTF8.self)
    defer { removeRecursively(path) }
    try await body(path)
}

/// Uploads all images in a directory to the cluster. Returns their records.
private func upload(
    _ directory: String, names: [ImageReference], _ client: ClusterClient, _ loop: EventLoop
) async throws -> [ImageRecord] {
    let layout = try ImageLayout(directory: directory)
    let images = try layout.images()
    guard names.isEmpty || images.count == 1 else {
        throw CoterieError(.badInput, "there are \(images.count) images, and names can be given to one only")
    }
    // Check that the images fit the nodes' CPU architectures.
    let machines = (try? await client.query(.images))?.list("architectures").compactMap(\.stringValue) ?? []
    for image in images where !machines.isEmpty { try image.check(machines: machines) }
    let stream = try await ImageStream.open(client, loop)
    defer { stream.close() }
    let progress = ProgressLine()
    defer { progress.clear() }
    var records: [ImageRecord] = []
    for image in images {
        let found = names.isEmpty ? image.names.compactMap { ImageReference($0) } : names
        guard !found.isEmpty else {
            throw CoterieError(
                .badInput, "the image has no name", hint: "give it one: coterie image import FILE NAME:TAG")
        }
        let missing = try await stream.missing(image.blobs.map(\.blob.digest))
        let bytes = image.blobs.reduce(0) { $0 + $1.blob.size }
        var sent = 0
        for (blob, source) in image.blobs where missing.contains(blob.digest) {
            try await stream.put(blob, source) { count in
                sent += count
                progress.show("\(found[0].shortName): \(size(UInt64(sent))) of \(size(bytes))")
            }
        }
        for name in found {
            let record = ImageRecord(
                name: name.description, manifest: image.manifest, bytes: bytes, seconds: UInt64(max(0, time(nil))))
            _ = try await client.schedule(.nameImage(record))
            records.append(record)
        }
    }
    return records
}

private func show(_ records: [ImageRecord]) {
    let list = records.map { record -> JSONValue in
        [
            "name": .string(record.name), "digest": .string(record.manifest.description),
            "bytes": JSONValue(record.bytes),
        ]
    }
    Invocation.show(["images": .array(list)]) { _ in
        records.map { "image \(ImageReference($0.name)?.shortName ?? $0.name): \(size($0.bytes))\n" }.joined()
    }
}

struct ImageImport: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "import", abstract: "Bring images from a file.",
        discussion: """
            FILE is what `docker save` or `podman save` writes, an archive or a directory in OCI's layout, or - for standard input. \
            Images keep their names, unless NAME gives another one.

            docker save shop:1.4 | coterie image import -
            coterie image import shop.tar registry.example.com/shop:1.4
            """)
    @Argument(help: "An archive or a directory; - is standard input.", completion: .file()) var file: String
    @Argument(help: "Names for the image, instead of its own.") var names: [String] = []
    @OptionGroup(title: GlobalFlags.title) var global: GlobalFlags

    func run() throws {
        let file = file
        let names = try names.map { name throws(CoterieError) in try reference(name) }
        var info = stat()
        guard file == "-" || stat(file, &info) == 0 else {
            throw CoterieError(.badInput, "cannot read \(file): \(errnoText())")
        }
        let isDirectory = info.st_mode & S_IFMT == S_IFDIR
        try Invocation.withClientAndLoop { client, loop in
            if isDirectory { return show(try await upload(file, names: names, client, loop)) }
            try await withImageDirectory { directory in
                let words = [
                    "--extract", "--no-same-owner", "--no-same-permissions", "--directory", directory, "--file", file,
                ]
                do throws(CoterieError) { try await loop.run("tar", words, input: file == "-" ? 0 : nil) } catch {
                    throw CoterieError(
                        .badInput, "\(file == "-" ? "standard input" : file) is no archive: \(error.message)")
                }
                show(try await upload(directory, names: names, client, loop))
            }
        }
    }
}

struct ImagePull: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "pull", abstract: "Bring an image from its registry.",
        discussion: """
            Uses the program skopeo, with the logins of `skopeo login`, `podman login` or `docker login`, and with the registries of \
            /etc/containers/registries.conf. Nodes do the same for pods whose image the cluster does not know.

            coterie image pull nginx:1.25
            """)
    @Argument(help: "The image.") var name: String
    /// The digest that the cluster currently has for this image name. If the registry has the same digest, no layer is
    /// downloaded. Agents pass it for pods with `imagePullPolicy: Always`.
    @Option(help: .private) var unless: String?
    /// Whether the registry login comes on standard input. Agents pass the login of a pod's `imagePullSecrets` this
    /// way.
    @Flag(help: .private) var loginOnStdin = false
    @OptionGroup(title: GlobalFlags.title) var global: GlobalFlags

    func run() throws {
        let reference = try reference(name)
        let known = unless
        let login = loginOnStdin ? try readFile("/dev/stdin", limit: 1 << 20) : nil
        try Invocation.withClientAndLoop { client, loop in
            try await withImageDirectory { directory in
                let pull = try RegistryPull(reference, login: login, in: directory, loop: loop)
                guard try await pull.load(unless: known, client: client) else { return }
                show(try await upload(pull.imageDirectory, names: [reference], client, loop))
                // This linearizable read makes sure that the node has applied the new name, so that it starts no pod
                // with the previous image.
                _ = try await client.query(.images)
            }
        }
    }
}

extension ImagePull {
    /// The sentence in a line of skopeo's log: `time="…" level=fatal msg="…"`.
    static func reason(_ line: String) -> String {
        let mark = "msg=\""
        guard let start = line.firstRange(of: mark) else { return line }
        let text = line[start.upperBound...]
        return "skopeo: " + (text.last == "\"" ? text.dropLast() : text).filter { $0 != "\\" }
    }
}

struct ImageRemove: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "remove", abstract: "Forget the name of an image.",
        discussion: """
            Running pods keep the image. Nodes remove its content from their disks some time after the last name and the last pod.

            coterie image remove shop:1.3
            """)
    @Argument(help: "The image.") var name: String
    @OptionGroup(title: GlobalFlags.title) var global: GlobalFlags

    func run() throws {
        let reference = try reference(name)
        try Invocation.withClient { client in
            _ = try await client.schedule(.removeImage(reference.description))
            Invocation.show(["removed": .string(reference.description)]) { _ in "image \(reference.shortName) removed\n"
            }
        }
    }
}

/// Copies an image from other nodes and unpacks it. The agent starts this command for a pod whose image is not on its
/// disk: see ``Node/ImageController``.
struct ImageFetch: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "fetch", abstract: "Complete an image on this node's disk.", shouldDisplay: false)

    @Argument(help: "The digest of the image's manifest.") var digest: String
    @Option(help: "The node's data directory.") var data: String
    @Option(name: .customLong("from"), help: "The address of another node.") var nodes: [String] = []
    @Option(help: "This node's address, to which holders may refer other nodes.") var sharingAt: String?

    func run() throws {
        guard let digest = ContentDigest(digest) else { throw CoterieError(.badInput, "\(digest) is no digest") }
        let store = ImageStore(directory: data + "/images")
        let key = try KeyFile.read(data + "/keys/cluster.key")
        NodeTunnels.use(of: data)
        let nodes = try nodes.map { text throws(CoterieError) in
            guard let address = SocketAddress(text: text) else {
                throw CoterieError(.badInput, "\(text) is no address")
            }
            return address
        }
        try Invocation.runLoop { loop in
            let sources = ImageSources(nodes, key, loop, sharingAt: sharingAt)
            defer { sources.close() }
            try await sources.get(digest, into: store)
            guard let manifest = try store.manifest(digest) else { return }
            for blob in manifest.blobs { try await sources.get(blob.digest, into: store) }
            for (index, layer) in manifest.layers.enumerated() where !store.hasLayer(layer.digest) {
                try await store.unpack(layer.digest, over: manifest.layers[..<index].map(\.digest), loop: loop)
            }
            // Load the image as a final check. That throws if its configuration is unusable here, for example for
            // another architecture.
            guard try store.image(digest) != nil else {
                throw CoterieError(.failed, "parts of the image \(digest) have just been removed")
            }
        }
    }
}

extension ImageStore {
    /// The maximum size of an unpacked layer.
    private static let layerBytes: UInt64 = 64 << 30

    /// Unpacks a stored blob into a layer directory. `lower` are the layers below it, the lowest first.
    package func unpack(_ layer: ContentDigest, over lower: [ContentDigest] = [], loop: EventLoop)
        async throws(CoterieError)
    {
        let directory = try newLayer()
        let descriptor = open(blobPath(layer), O_RDONLY | O_CLOEXEC)
        guard descriptor >= 0 else { throw CoterieError(.failed, "cannot read \(layer): \(errnoText())") }
        defer { close(descriptor) }
        do {
            try await loop.run(
                AgentOptions.Programs.found.unpacker, [directory, String(ImageStore.layerBytes)], input: descriptor,
                environment: SubordinateUsers.environment)
            if !lower.isEmpty {
                try await loop.run(
                    AgentOptions.Programs.found.unpacker, ["--inherit", directory] + lower.reversed().map(layerPath),
                    environment: SubordinateUsers.environment)
            }
            try keep(directory, as: layer)
        } catch {
            removeTree(directory)
            throw error
        }
    }
}
