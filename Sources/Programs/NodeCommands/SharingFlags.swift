// The settings of an agent that give parts of its host to pods: shared directories and GPUs.
import ArgumentParser
import Glibc
import Manifests
import Model
import NodeFiles
import Pods
import Transport

package struct SharingFlags: ParsableArguments {
    @Option(
        help: ArgumentHelp(
            "A directory in which jobs may run with --here, and which a node without root shows to other people's work; may be repeated.",
            valueName: "directory"),
        completion: .directory)
    var sharedDir: [String] = []
    @Option(
        help: ArgumentHelp(
            "A directory with Container Device Interface files; may be repeated (default: /etc/cdi and /var/run/cdi).",
            valueName: "directory"), completion: .directory)
    var cdiDir: [String] = []
    @Option(help: ArgumentHelp("A GPU that pods may get, or none; may be repeated (default: all).", valueName: "name"))
    var gpu: [String] = []

    package static let keys: [String: ValueKind] = ["shared-dir": .strings, "cdi-dir": .strings, "gpu": .strings]

    package init() {}

    private func values(_ settings: Settings) -> (shared: [String], cdi: [String], gpus: [String]) {
        (
            settings.texts("shared-dir", flags: sharedDir, variable: "COTERIE_SHARED_DIR").values.map(absolutePath),
            settings.texts("cdi-dir", flags: cdiDir, variable: "COTERIE_CDI_DIR").values.map(absolutePath),
            settings.texts("gpu", flags: gpu, variable: "COTERIE_GPU").values
        )
    }

    package var isEmpty: Bool { sharedDir.isEmpty && cdiDir.isEmpty && gpu.isEmpty }

    /// The flags for the agents of `coterie up`.
    package func words(_ settings: Settings) -> [String] {
        let (shared, cdi, gpus) = values(settings)
        return shared.flatMap { ["--shared-dir", $0] } + cdi.flatMap { ["--cdi-dir", $0] }
            + gpus.flatMap { ["--gpu", $0] }
    }

    func read(_ settings: Settings, into options: inout AgentOptions) throws(CoterieError) {
        let (shared, cdi, gpus) = values(settings)
        guard geteuid() != 0 || !shared.contains("/") else {
            throw CoterieError(
                .badInput, "shared-dir /: root cannot share the whole host", hint: "list directories, such as /home")
        }
        options.sharedDirectories = shared
        guard !gpus.contains("none") else { return }
        let find: @Sendable () -> GPUInventory = { [sandbox = options.sandbox, data = options.dataDirectory] in
            let login: SSHLogin? = SSHLogin(inDataDirectory: data)
            // Without a sandbox, pods see all devices, so no GPU can be reserved. Only `up --like-ssh` accepts that.
            guard sandbox != .none || login != nil else { return GPUInventory() }
            var found: GPUInventory = GPUDiscovery.find(in: cdi.isEmpty ? GPUDiscovery.standardDirectories : cdi) {
                try ConfigurationFile.document(file: $0, text: $1)
            }
            found.keep(visibleWith: login?.variables ?? [:])
            if !gpus.isEmpty { found.keep(gpus) }
            return found
        }
        (options.gpus, options.findGPUs) = (find(), find)
    }
}
