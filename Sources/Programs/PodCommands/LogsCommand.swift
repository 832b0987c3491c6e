// `coterie logs` and `coterie attach`: show what a pod's containers print, on whichever node the pod runs.
import ArgumentParser
import CentralLogs
import Client
import CommandKit
import EventLoop
import Model
import Protocol
import Wire

package struct LogsCommand: ParsableCommand {
    package static let configuration = CommandConfiguration(
        commandName: "logs", abstract: "Show the logs of a pod, a workload or pods with some labels.",
        discussion: """
            A pod's logs come from its node, or from the cluster's log store once the pod is gone. KIND/NAME and -l read the store, \
            and the running pods that send nothing there. The store has the logs of failed Jobs, and of pods with the sidecar \
            `coterie sidecar logs --to coterie:`.

            coterie logs shop
            coterie logs shop -c app -f --tail 20
            coterie logs shop --all --since 5m
            coterie logs deployment/shop -f
            coterie logs -l app=shop --since-time 2026-01-02T03:00:00Z --until 10m
            """)
    @Argument(help: "The pod, or a workload as KIND/NAME.") var pod: String?
    @Option(name: [.short, .long], help: "One container; needed if the pod has several.") var container: String?
    @Option(name: [.customShort("l"), .long], help: "The pods with these labels, such as app=web,tier!=test.")
    var selector: String?
    @Option(name: Namespace.flag, help: Namespace.help, transform: Namespace.init) var namespace: Namespace?
    @Flag(name: [.short, .long], help: "Go on with new lines.") var follow = false
    @Option(help: "Number of lines to show from the end.") var tail: Int?
    @Option(help: "Only lines that are no older.", transform: parseDuration) var since: TimeSpan?
    @Option(help: ArgumentHelp("Only lines from this time on (RFC 3339).", valueName: "time"), transform: parseLogTime)
    var sinceTime: String?
    @Option(help: ArgumentHelp("Only lines before this time or age.", valueName: "time"), transform: parseLogTime)
    var until: String?
    @Flag(help: "Begin each line with its time.") var timestamps = false
    @Flag(help: "Of the run before the present one.") var previous = false
    @Flag(name: [.long, .customLong("all-containers")], help: "All containers, each line with its container's name.")
    var all = false
    @Flag(help: "Only the log store: all pods that had this name, or without a name all pods.") var stored = false
    @OptionGroup(title: GlobalFlags.title) var global: GlobalFlags

    package init() {}

    private func request() throws(CoterieError) -> StoredLogs.Request {
        if let tail, tail < 0 { throw CoterieError(.badInput, "--tail \(tail): it cannot be negative") }
        if all && container != nil { throw CoterieError(.badInput, "logs: either --container or --all") }
        if since != nil && sinceTime != nil { throw CoterieError(.badInput, "logs: either --since or --since-time") }
        if follow && until != nil { throw CoterieError(.badInput, "logs: either --follow or --until") }
        guard pod != nil || selector != nil || stored else {
            throw CoterieError(
                .badInput, "logs: a pod, KIND/NAME, -l or --stored is needed", hint: "see: coterie get pods")
        }
        var request = StoredLogs.Request(
            pod: pod.map { namespace.qualified($0, kind: "Pod") }, selector: selector, container: container,
            since: since.map { wallClockText(ago: $0) } ?? sinceTime,
            until: until, tail: tail, follows: follow, showsTimes: timestamps)
        if let pod, pod.contains("/") {
            let (kind, given) = try KindName.object([pod], among: ["Pod"] + KindName.workloads, for: "logs")
            let name: String = namespace.qualified(given, kind: kind)
            (request.pod, request.workload) = kind == "Pod" ? (name, nil) : (nil, "\(kind.lowercased())/\(name)")
        }
        if request.pod != nil && selector != nil { throw CoterieError(.badInput, "logs: either a pod or -l") }
        if previous && (stored || request.pod == nil) {
            throw CoterieError(.badInput, "logs: --previous needs one running pod")
        }
        if let namespace, pod == nil { request.selector = (selector.map { $0 + "," } ?? "") + namespace.rule }
        _ = try LogQuery(request.query)
        return request
    }

    package func run() throws {
        let request = try request()
        let all = all
        let previous = previous
        let stored = stored
        try Invocation.withClientAndLoop { client, loop in
            let logs = StoredLogs(request, client, loop)
            if let pod = request.pod, !stored {
                do {
                    return try await LogsCommand.show(pod, request, all: all, previous: previous, client)
                } catch let error as CoterieError where error.code == .notFound && !previous {
                    logs.notice = "\(error.message); these are its stored logs"
                    do { try await logs.showHistory() } catch  where !logs.hasShown {}
                    if !logs.hasShown { throw error }
                    return
                }
            }
            try await logs.showHistory()
            if !stored { try await logs.live.show() }
            if request.follows { try await logs.follow() }
            if logs.live.isCut { throw Invocation.Exit(code: 1) }
            if !logs.hasShown, !logs.live.hasShown, request.tail != 0 { writeError("coterie: no lines match") }
        }
    }

    /// Reads the log files on the pod's node.
    private static func show(
        _ pod: String, _ request: StoredLogs.Request, all: Bool, previous: Bool, _ client: ClusterClient
    ) async throws {
        func log(_ container: String?) -> PodLogQuery {
            var log = PodLogQuery(
                pod: pod, container: container, follows: request.follows, tail: request.tail, since: request.since)
            log.isPrevious = previous
            return log
        }
        func printer(_ prefix: String?) -> LinePrinter {
            LinePrinter(prefix: prefix, showsTimes: request.showsTimes, until: request.until)
        }
        guard all else {
            return try await readLog(log(request.container), from: client, show: printer(nil).show)
        }
        let spec = try await client.query(.pod(pod))["spec"] ?? .null
        let names = (spec.list("initContainers") + spec.list("containers")).map { $0.string("name") }
        try await watchAll(client, names.map { (log($0), printer($0)) })
    }
}

/// Parses an RFC 3339 time, or a duration that means that long ago. Returns the time in the format of
/// ``Model/LogTime``.
@Sendable private func parseLogTime(_ text: String) throws -> String {
    if let age = TimeSpan(text: text) { return wallClockText(ago: age) }
    guard let time = LogQuery.nanoseconds(text) else {
        throw ValidationError("not a time such as 2026-01-02T03:04:05Z, or a duration such as 10m")
    }
    return LogTime.text(nanoseconds: time)
}

package struct AttachCommand: ParsableCommand {
    package static let configuration = CommandConfiguration(
        commandName: "attach", abstract: "Show what a running container prints from now on.",
        discussion: """
            Ends with the container. Ctrl-C ends only this command. Standard output and errors come out apart. Containers have no \
            standard input; `coterie exec -i` gives one to a command beside them.

            coterie attach shop
            coterie attach shop -c app 2>errors
            """)
    @Argument(help: "The pod.") var pod: String
    @Option(name: [.short, .long], help: "One container; needed if the pod has several.") var container: String?
    @OptionGroup(title: GlobalFlags.title) var global: GlobalFlags

    package init() {}

    package func run() throws {
        var log = PodLogQuery(pod: pod, container: container, follows: true, tail: 0)
        log.attaches = true
        try Invocation.withClient { [log] client in
            let printer = LinePrinter(prefix: nil)
            try await readLog(log, from: client) {
                if Invocation.options.json { printer.show($0) } else { printer.showApart($0) }
            }
        }
    }
}
