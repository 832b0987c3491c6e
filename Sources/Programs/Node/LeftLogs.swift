// The logs of pods that ended with their host, before their log sidecars could send everything. While such a pod runs,
// a note in its directory says whose logs they are, because the cluster may have forgotten the pod when the host
// returns. The note goes with the directory when the pod ends in order.
import CentralLogs
import EventLoop
import Pods
import Sidecar
import Transport
import Wire

struct LeftLogs {
    private static let noteName: String = "log-source"

    private let podsPath: String
    private var found: [(key: String, source: LogSource, tail: LogTail)] = []

    /// Opens the logs of the pods that have a note. Call it before the pod runtime removes the directories of dead pods.
    init(podsPath: String) {
        self.podsPath = podsPath
        for key in directoryEntries(podsPath) {
            guard let bytes = try? readFile("\(podsPath)/\(key)/\(LeftLogs.noteName)", limit: 1 << 20),
                let note = try? JSONValue(parsing: bytes), let pod = note["pod"]?.stringValue,
                let logs = note["logs"]?.stringValue
            else { continue }
            func texts(_ name: String) -> [String] { (note[name]?.arrayValue ?? []).compactMap(\.stringValue) }
            let labels: [(String, String)] = (note["labels"]?.objectValue ?? []).map {
                ($0.key, $0.value.stringValue ?? "")
            }
            let source = LogSource(
                pod: pod, node: note["node"]?.stringValue ?? "", workloads: texts("workloads"),
                labels: Dictionary(labels) { $1 })
            found.append((key, source, LogTail(directory: logs, containers: texts("containers"))))
        }
    }

    /// Returns false if the note cannot be written.
    func writeNote(key: String, source: LogSource, logs: String, containers: [String]) -> Bool {
        let note: JSONValue = [
            "pod": .string(source.pod), "node": .string(source.node), "logs": .string(logs),
            "workloads": .array(source.workloads.map { .string($0) }),
            "labels": .object(source.labels.map { .init($0.key, .string($0.value)) }),
            "containers": .array(containers.map { .string($0) }),
        ]
        return replaceFile("\(podsPath)/\(key)/\(LeftLogs.noteName)", note.text())
    }

    /// Returns the logs of the pods that no longer run, and closes the others.
    mutating func take(except running: [String]) -> [(source: LogSource, tail: LogTail)] {
        defer { found = [] }
        return found.filter { !running.contains($0.key) }.map { ($0.source, $0.tail) }
    }
}
