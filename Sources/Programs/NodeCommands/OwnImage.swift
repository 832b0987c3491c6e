// Asks Kubernetes in which image this worker node runs. A copy of the name in the manifest would be wrong after
// `kubectl set image`, and only the pod's status has the digest behind a tag. The same answer has the pod's grace
// period.
import CommandKit
import EventLoop
import Model
import NodeFiles
import PatternKit
import Transport
import Wire

enum OwnImage {
    struct Answer {
        var image: String = ""
        /// The id of this run of the container.
        var run: String = ""
        var gracePeriod: TimeSpan = .zero
    }

    private static let container: String = "worker"

    /// Nil while the pod's status does not describe this run.
    /// - Parameter earlier: the id of the container's last run, which the status still has just after a restart.
    static func read(_ pod: JSONValue, after earlier: String?) throws(CoterieError) -> Answer? {
        guard
            let named = pod["spec"]?.list("containers").first(where: { $0.string("name") == container })?.string(
                "image")
        else {
            throw CoterieError(
                .badInput, "--worker-image auto: the pod has no container \(container)", hint: "give it that name")
        }
        guard let status = pod["status"]?.list("containerStatuses").first(where: { $0.string("name") == container }),
            status["state"]?["running"] != nil, status.string("containerID") != earlier
        else { return nil }
        // Runtimes write an id as DIGEST, NAME@DIGEST or SCHEME://DIGEST.
        let pulled: ContentDigest? = status.string("imageID").split { "@/".contains($0) }.last.flatMap {
            ContentDigest(String($0))
        }
        let seconds: Int64? = pod["spec"]?["terminationGracePeriodSeconds"]?.intValue
        return Answer(
            image: (ImageReference(named)?.digest ?? pulled)?.description ?? named, run: status.string("containerID"),
            gracePeriod: seconds.map { .seconds(min(max($0, 0), Int64(Int32.max))) } ?? PodSpec.defaultGracePeriod)
    }

    /// Waits for the answer. The node must have the name of its pod.
    static func ask(_ options: AgentOptions) throws -> Answer {
        let access: KubernetesAccess = try .inPod(remedy: "give --worker-image the image's name")
        let file: String = options.dataDirectory + "/container"
        let earlier: String? = (try? readFile(file, limit: 4_096)).map { String(decoding: $0, as: UTF8.self) }
        let found = Found()
        try Invocation.runLoop { loop in found.own = try await poll(access, options, after: earlier, on: loop) }
        try makeDirectory(options.dataDirectory, mode: 0o700)
        try writeFileDurably(file, Array(found.own.run.utf8), mode: 0o600)
        return found.own
    }

    private static func poll(
        _ access: KubernetesAccess, _ options: AgentOptions, after earlier: String?, on loop: EventLoop
    )
        async throws(CoterieError) -> Answer
    {
        let api = KubernetesAPI(loop: loop, access: access)
        defer { api.close() }
        let path: String = "/api/v1/namespaces/\(percentEncoded(access.namespace))/pods/\(percentEncoded(options.name))"
        var backOff = BackOff(first: .milliseconds(200), longest: .seconds(2))
        var told: String = ""
        while true {
            let result: Result<KubernetesAPI.Answer, CoterieError> = await withCheckedContinuation { continuation in
                api.send("GET", path, timeout: .seconds(10)) { continuation.resume(returning: $0) }
            }
            let why: String
            switch result {
            case .failure(let error): why = error.message
            case .success(let answer) where answer.status == 200:
                if let own = try read(answer.body, after: earlier) { return own }
                why = "the pod's status does not have it yet"
            case .success(let answer):
                why = "Kubernetes answers \(answer.status): \(answer.body.string("message"))"
                guard [401, 403, 404].contains(answer.status) else { break }
                throw CoterieError(
                    .notAllowed, "--worker-image auto: \(why)",
                    hint: "give the node its pod's name and the right to get pods, or name the image")
            }
            if why != told {
                AgentLog(node: options.name, format: options.logFormat, level: .info).write(
                    .info, "waiting for the image's digest: \(why)")
            }
            told = why
            await loop.sleep(backOff.next())
        }
    }

    /// Sendable, because the same thread writes it in the event loop and reads it afterwards.
    private final class Found: @unchecked Sendable {
        var own: Answer = Answer()
    }
}
