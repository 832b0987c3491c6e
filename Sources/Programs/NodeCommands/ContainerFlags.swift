// The settings of an agent in a cluster with ``ContainerWorkers``.
import ArgumentParser
import EventLoop
import Manifests
import Model
import NodeFiles

struct ContainerFlags: ParsableArguments {
    @Flag(help: "Run no pods on this member: the cluster's jobs run on worker nodes with --worker-image.")
    var containerWorkers: Bool = false
    @Option(
        help: ArgumentHelp(
            "The image of the container in which this worker node runs, or auto to ask Kubernetes.", valueName: "image")
    )
    var workerImage: String?

    static let keys: [String: ValueKind] = ["container-workers": .boolean, "worker-image": .string]

    /// The variables of the container that describe the agent, and that each pod sets for itself.
    private static let ownVariables: Set<String> = ["HOME", "HOSTNAME", "PWD", "TMPDIR"]

    func read(_ settings: Settings, into options: inout AgentOptions) throws {
        for tag in [ContainerWorkers.imageTag, ContainerWorkers.memberTag] where options.tags[tag] != nil {
            throw CoterieError(.badInput, "the agent sets the tag \(tag) itself", hint: "choose another name")
        }
        if let (text, origin) = settings.text("container-workers", flag: containerWorkers ? "true" : nil),
            text != "false"
        {
            guard text == "true" else { throw CoterieError(.badInput, "\(origin): true or false is needed") }
            guard !options.isWorker else {
                throw CoterieError(.badInput, "\(origin) is for members", hint: "give a worker node --worker-image")
            }
            options.tags[ContainerWorkers.memberTag] = "containers"
        }
        guard let (text, origin) = settings.text("worker-image", flag: workerImage) else { return }
        guard options.isWorker, options.sandbox == .none else {
            throw CoterieError(.badInput, "\(origin) needs --worker and --sandbox none")
        }
        var image: String = text
        if text == "auto" {
            let own: OwnImage.Answer = try OwnImage.ask(options)
            image = own.image
            options.containerGracePeriod = own.gracePeriod
        }
        guard let identity = ContainerWorkers.identity(ofImage: image) else {
            throw CoterieError(.badInput, "\(origin) \(image): not the name of an image", hint: "such as debian:12")
        }
        options.tags[ContainerWorkers.imageTag] = identity
        options.podsOnExit = .end
        for entry in ChildProcess.currentEnvironment.map(\.utf8) {
            let name = String(Substring(entry.prefix { $0 != UInt8(ascii: "=") }))
            guard !name.hasPrefix("COTERIE_"), !ContainerFlags.ownVariables.contains(name) else { continue }
            options.imageVariables[name] = String(Substring(entry.dropFirst(name.utf8.count + 1)))
        }
    }
}
