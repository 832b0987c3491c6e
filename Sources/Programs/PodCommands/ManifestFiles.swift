// Reads the manifest files given to a command, and parses the names of kinds.
import API
import Client
import EventLoop
import Glibc
import Manifests
import Model
import PatternKit
import Transport
import Wire

enum ManifestFiles {
    /// Reads files, and the manifests in directories; `-` means standard input.
    static func read(_ paths: [String], skipsUnsupported: Bool = false, namespace: Namespace? = nil) throws
        -> [ManifestFile]
    {
        try paths.flatMap(files).map { path in
            ManifestFile(
                name: path == "-" ? "stdin" : path,
                text: try readFile(path == "-" ? "/dev/stdin" : path, limit: Limits.manifestBytes),
                skipsUnsupported: skipsUnsupported, namespace: namespace?.name)
        }
    }

    static func parse(_ paths: [String], mayLackObjects: Bool = false, skipsUnsupported: Bool = false) throws
        -> ManifestSet
    {
        try read(paths, skipsUnsupported: skipsUnsupported).parse(mayLackObjects: mayLackObjects)
    }

    /// The path itself if it is a file; for a directory, the manifests directly in it, sorted by name.
    private static func files(at path: String) throws -> [String] {
        var info = stat()
        guard path != "-", stat(path, &info) == 0, info.st_mode & S_IFMT == S_IFDIR else { return [path] }
        if let problem = directoryProblem(path, mode: R_OK | X_OK) { throw CoterieError(.failed, problem) }
        let names = directoryEntries(path).filter { name in
            !name.hasPrefix(".") && [".yaml", ".yml", ".json"].contains { name.hasSuffix($0) }
        }
        guard !names.isEmpty else { throw CoterieError(.badInput, "\(path) has no .yaml, .yml or .json file") }
        guard !names.contains(where: { $0.hasPrefix("kustomization.") || $0 == "Chart.yaml" }) else {
            throw CoterieError(
                .badInput, "\(path) must be rendered first",
                hint: "pipe the output of kustomize build or helm template into -f -")
        }
        return names.map { path.hasSuffix("/") ? path + $0 : path + "/" + $0 }
    }
}

/// Parses a kind as users write it on the command line.
enum KindName {
    /// Kinds of objects with a number of pods that a client may change.
    static let scalable = PatternKind.all.filter { $0.pods == .scalable }.map(\.name)
    /// Kinds of objects whose pods are updated when the pod template changes.
    static let rollable = PatternKind.all.filter { $0.pods != .ending }.map(\.name)
    /// Kinds of objects that the cluster keeps, and whose pods it makes.
    static let workloads = PatternKind.all.map(\.name)
    static let patterns = workloads + ["ScatterGather"]
    static let configs = ConfigReference.Kind.allCases.map(\.rawValue)
    static let volumeClaim = "PersistentVolumeClaim"
    static let service = "Service"
    static let all = ["Pod", "Gather", "Node", service, volumeClaim] + configs + patterns
    /// The plural names that users type.
    static let words = all.map { $0.lowercased() + "s" }
    private static let short = [
        "po": "Pod", "deploy": "Deployment", "sts": "StatefulSet", "ds": "DaemonSet", "cj": "CronJob", "no": "Node",
        "member": "Node", "members": "Node", "pvc": volumeClaim,
        "cm": "ConfigMap", "svc": service,
    ]

    static func parse(_ text: String, among kinds: [String]) throws(CoterieError) -> String {
        let lowered = text.lowercased()
        if let kind = short[lowered], kinds.contains(kind) { return kind }
        if let kind = kinds.first(where: { [$0.lowercased(), $0.lowercased() + "s"].contains(lowered) }) {
            return kind
        }
        let names = kinds.map { $0.lowercased() }
        throw CoterieError(
            .badInput, "unknown kind \(text)",
            hint: Suggestion.hint(for: lowered, among: names) ?? "one of \(names.joined(separator: ", "))")
    }
}

extension KindName {
    /// Reads `KIND NAME` or `KIND/NAME`.
    static func object(_ words: [String], among kinds: [String], for command: String) throws(CoterieError) -> (
        kind: String, name: String
    ) {
        let parts = words.count == 1 ? words[0].split(separator: "/", maxSplits: 1).map(String.init) : words
        guard parts.count == 2 else {
            throw CoterieError(
                .badInput, "\(command): KIND and NAME are needed", hint: "such as \(kinds[0].lowercased())/web")
        }
        return (try parse(parts[0], among: kinds), parts[1])
    }
}
