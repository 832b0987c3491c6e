// Waits until pods and workloads are ready, and says why they are not: for `apply --wait` and `rollout status`.
import Client
import CommandKit
import EventLoop
import Model
import Wire

/// Whether a pod or a workload is ready, and the reason if it is not.
enum Readiness: Hashable {
    case ready
    case waits(String)
    /// It will never be ready.
    case failed(String)

    init(of document: JSONValue) {
        guard document["kind"] == "Pod" else {
            let row = WorkloadRow(document: document)
            self = row.isRolledOut ? .ready : .waits(row.progress)
            return
        }
        let row = PodRow(document: document)
        let isReady = row.status.list("conditions").contains { $0["type"] == "Ready" && $0["status"] == "True" }
        switch row.status.string("phase") {
        case _ where isReady, "Succeeded": self = .ready
        case "Failed": self = .failed(row.reason.isEmpty ? row.state : row.reason)
        default: self = .waits(row.reason.isEmpty ? row.state : row.reason)
        }
    }
}

/// An object whose readiness the cluster knows.
struct AwaitedObject: Sendable {
    var kind: String
    var name: String

    /// Nil for a kind that has no readiness, such as a Job, which runs to completion instead.
    init?(kind: String, name: String) {
        guard kind == "Pod" || KindName.rollable.contains(kind) else { return nil }
        self.kind = kind
        self.name = name
    }

    var text: String { "\(kind.lowercased())/\(name)" }

    fileprivate var hint: String {
        kind == "Pod"
            ? "see: coterie describe pod \(name)"
            : "if the new pods never become ready: coterie rollout undo \(text), or correct their ConfigMap or Secret"
    }

    /// Waits until all objects are ready; without --timeout for as long as it takes. `onReady` receives each one's document.
    static func untilReady(
        _ objects: [AwaitedObject], _ client: ClusterClient, _ loop: EventLoop,
        onReady: (AwaitedObject, JSONValue) -> Void
    ) async throws {
        let deadline = Invocation.options.timeoutGiven ? loop.now + Invocation.options.timeout : .distantFuture
        var open = objects
        var reasons: [String: String] = [:]
        while true {
            var left: [AwaitedObject] = []
            for object in open {
                let document = try await client.query(.objects(kind: object.kind, name: object.name))
                switch Readiness(of: document) {
                case .ready: onReady(object, document)
                case .failed(let why):
                    throw CoterieError(.failed, "\(object.text) has failed: \(why)", hint: object.hint)
                case .waits(let why):
                    left.append(object)
                    if reasons[object.text] != why { writeError("coterie: \(object.text): \(why)") }
                    reasons[object.text] = why
                }
            }
            open = left
            guard let first = open.first else { return }
            guard loop.now < deadline else {
                let all = open.map { "\($0.text): \(reasons[$0.text] ?? "")" }.joined(separator: "; ")
                throw CoterieError(.deadline, "not ready in time: \(all)", hint: first.hint)
            }
            await loop.sleep(.milliseconds(200))
        }
    }
}
