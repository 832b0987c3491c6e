// `coterie wait`, as kubectl has it.
import API
import ArgumentParser
import Client
import CommandKit
import EventLoop
import Model
import Wire

package struct WaitCommand: ParsableCommand {
    package static let configuration = CommandConfiguration(
        commandName: "wait", abstract: "Wait until pods or workloads meet a condition, or are deleted.",
        discussion: """
            Conditions: Ready, PodScheduled, Initialized and ContainersReady for pods; Complete and Failed for Jobs; Available or Ready \
            for other workloads, when all their pods are up to date and ready. Exits with 6 after --timeout, and with 1 as soon as an \
            object has ended without the condition.

            coterie wait --for condition=Complete job/migrate --timeout 10m
            coterie wait --for condition=Ready pods -l app=web
            coterie wait --for delete pod/shop
            """)
    @Option(name: .customLong("for"), help: "condition=NAME, or delete.") var goal: String
    @Argument(help: "KIND/NAME…, KIND and NAME…, or KIND with -l.") var target: [String]
    @Option(name: [.customShort("l"), .long], help: "The objects with these labels.") var selector: String?
    @Option(name: Namespace.flag, help: Namespace.help, transform: Namespace.init) var namespace: Namespace?
    @OptionGroup(title: GlobalFlags.title) var global: GlobalFlags

    package init() {}

    package func run() throws {
        let words: [Substring] = goal.lowercased().split(separator: "=")
        guard words == ["delete"] || words.first == "condition" && (words.count == 2 || words.dropFirst(2) == ["true"])
        else { throw CoterieError(.badInput, "--for \(goal): not supported", hint: "use condition=Ready or delete") }
        let condition: String? = words.dropFirst().first.map(String.init)
        let selection = try ObjectSelection(
            target, selector: selector, namespace: namespace, among: ["Pod"] + KindName.workloads, for: "wait")
        try Invocation.withClientAndLoop { client, loop in
            let deadline: MonotonicTime = loop.now + Invocation.options.timeout
            let objects: [ObjectName] = try await selection.objects(client)
            if objects.isEmpty, condition != nil { throw CoterieError(.notFound, "no object has these labels") }
            for object in objects {
                var first: JSONValue?
                while case .waits(let why) = try await WaitCommand.state(of: object, condition, &first, client) {
                    guard loop.now < deadline else {
                        throw CoterieError(
                            .deadline, "timed out waiting for \(object): \(why)", hint: "raise --timeout")
                    }
                    await loop.sleep(.milliseconds(200))
                }
                if !Invocation.options.json {
                    writeOut("\(object) \(condition == nil ? "deleted" : "condition met")\n")
                }
            }
            let items: [JSONValue] = objects.map { ["kind": .string($0.kind), "name": .string($0.name)] }
            if Invocation.options.json { Invocation.print(["items": .array(items)]) }
        }
    }

    /// Checks whether an object meets the condition, or is deleted if `condition` is nil.
    /// - Parameter uid: the uid of the object when it was first seen. It detects a deletion even if a workload has
    /// given the deleted pod's name to a new pod.
    private static func state(
        of object: ObjectName, _ condition: String?, _ uid: inout JSONValue?, _ client: ClusterClient
    ) async throws(CoterieError) -> Readiness {
        let document: JSONValue
        do {
            document = try await client.query(.objects(kind: object.kind, name: object.name))
        } catch {
            if condition == nil, error.code == .notFound { return .ready }
            throw error
        }
        uid = uid ?? document["metadata"]?["uid"]
        guard let condition else { return uid == document["metadata"]?["uid"] ? .waits("it still exists") : .ready }
        let known: [String] =
            switch object.kind {
            case "Pod": ["ready", "podscheduled", "initialized", "containersready"]
            case "Job": ["complete", "failed"]
            case "CronJob": []
            default: ["available", "ready"]
            }
        guard known.contains(condition) else {
            throw CoterieError(.badInput, "\(object) has no condition \(condition)", hint: "see: coterie wait --help")
        }
        guard object.kind == "Pod" || object.kind == "Job" else {
            // A rollout that has failed may still recover.
            let readiness = Readiness(of: document)
            if case .failed(let why) = readiness { return .waits(why) }
            return readiness
        }
        let status: JSONValue = document["status"] ?? .null
        let met: [JSONValue] = status.list("conditions").filter { $0["status"] == "True" }
        if met.contains(where: { $0.string("type").lowercased() == condition }) { return .ready }
        let state: String = object.kind == "Pod" ? status.string("phase") : met.first?.string("type") ?? "Running"
        guard state == "Running" || state == "Pending" else {
            throw CoterieError(.failed, "\(object) has ended as \(state)", hint: "see: coterie logs \(object)")
        }
        return .waits(object.kind == "Pod" ? PodRow(document: document).state : state)
    }
}
