// `coterie scatter --to`: sends the input to a standing service (a ScatterGather whose shards keep running and answer
// requests), as HTTP requests on one connection, and prints the answers.
import API
import Client
import CommandKit
import EventLoop
import JobFiles
import Model
import Manifests
import PatternKit
import Protocol
import ScatterCore
import StandingServices
import Wire

struct StandingRequests: Sendable {
    private static let ownFlags = ["--to", "--input", "--lines", "--deadline", "--min-success"]

    private let name: String
    private let source: InputSource
    private let linesPerRequest: Int?
    private let deadline: TimeSpan?
    private let target: String

    init(to name: String, _ command: ScatterCommand) throws(CoterieError) {
        let given: [String] = Invocation.options.rest.filter { $0.hasPrefix("-") && $0 != "-" }
        if let other = given.first(where: { !StandingRequests.ownFlags.contains(String($0.prefix { $0 != "=" })) }) {
            throw CoterieError(
                .badInput, "--to does not go with \(other)",
                hint: "it takes " + StandingRequests.ownFlags.dropFirst().joined(separator: ", "))
        }
        (self.name, linesPerRequest, deadline) = (name, command.flags.lines, command.flags.deadline)
        let parameters: [String?] = [
            deadline.map { "deadline=\(percentEncoded($0.description))" },
            command.flags.minSuccess.map { "min-success=\($0)" },
        ]
        target = "/?" + parameters.compactMap { $0 }.joined(separator: "&")
        if let path = command.source.input, path != "-" {
            source = try InputSource(path: path, decompress: false)
        } else {
            source = InputSource(descriptor: 0, name: "standard input", decompress: false)
        }
    }

    func run() throws {
        try Invocation.withClientAndLoop { client, loop in
            var connection: HTTPClient = try await connect(client, loop)
            defer { connection.close() }
            var pending: ArraySlice<UInt8> = []
            var number = 0
            // The sharder is fed only to get its warnings about the input; its shards are discarded.
            var sharder = Sharder(linesPerRequest.map { .lines($0) } ?? .shards(1))
            defer {
                sharder.finish { _ in }
                for warning in sharder.warnings { writeError("coterie: \(name): \(warning)") }
            }
            while let request = try await nextRequest(&pending, loop) {
                number += 1
                sharder.feed(request) { _ in }
                // Reconnect if necessary, because the service's root closes connections that are idle for long.
                if !connection.isConnected {
                    connection.close()
                    connection = try await connect(client, loop)
                }
                let answer: HTTPClient.Response = try await post(request, on: connection)
                try show(answer, of: linesPerRequest == nil ? name : "\(name), request \(number)")
                if linesPerRequest == nil { break }
            }
        }
    }

    private func connect(_ client: ClusterClient, _ loop: EventLoop) async throws(CoterieError) -> HTTPClient {
        guard let roots = try await ClusterAPI(client, loop).standingRoots(name) else {
            throw CoterieError(
                .notFound, "there is no standing service \(name)", hint: "apply a ScatterGather with the field service")
        }
        var failure = CoterieError(.unavailable, "the service \(name) has no ready root", hint: "see: coterie get pods")
        for root in roots.shuffled() {
            var outcome: Result<HTTPClient, CoterieError> = .failure(failure)
            await withCheckedContinuation { continuation in
                client.dial("\(root)/\(PodService.port(StandingService.rootPort).name)", timeout: .seconds(5)) {
                    outcome = $0.map {
                        HTTPClient(
                            loop: loop, stream: $0.release().stream, host: name, bodyLimit: StandingLimits.answerBytes)
                    }
                    continuation.resume()
                }
            }
            do { return try outcome.get() } catch { failure = error }
        }
        throw failure
    }

    private func post(_ request: [UInt8], on connection: HTTPClient) async throws(CoterieError) -> HTTPClient.Response {
        let timeout: TimeSpan = (deadline ?? .zero) + Invocation.options.timeout
        var response: HTTPClient.Response?
        await withCheckedContinuation { continuation in
            connection.send("POST", target, headers: [], body: request, timeout: timeout) {
                response = try? $0.get()
                continuation.resume()
            }
        }
        if let response { return response }
        throw connection.hasTimedOut
            ? CoterieError(.deadline, "the service \(name) did not answer within \(timeout)", hint: "raise --timeout")
            : CoterieError(.outcomeUnknown, "the connection to the service \(name) ended before its answer")
    }

    /// Reads the next request: `--lines` lines, or nil at the end of the input. Without `--lines`, all of the input,
    /// even if it is empty.
    private func nextRequest(_ pending: inout ArraySlice<UInt8>, _ loop: EventLoop) async throws(CoterieError)
        -> [UInt8]?
    {
        var (request, lines): ([UInt8], Int) = ([], 0)
        while lines != linesPerRequest {
            if pending.isEmpty {
                pending = try await loop.blocking { [source] in Result { () throws(CoterieError) in try source.read() }
                }
                .get()[...]
            }
            guard !pending.isEmpty else { return request.isEmpty && linesPerRequest != nil ? nil : request }
            let end: Int = pending.firstIndex(of: 10).map { $0 + 1 } ?? pending.endIndex
            if pending[end - 1] == 10 { lines += 1 }
            request += pending[..<end]
            pending = pending[end...]
            guard request.count <= StandingLimits.requestBytes else {
                throw CoterieError(
                    .tooLarge, "a request to a service has at most \(StandingLimits.requestBytes >> 20) MiB",
                    hint: "send several with --lines")
            }
        }
        return request
    }

    private func show(_ answer: HTTPClient.Response, of what: String) throws(CoterieError) {
        guard answer.status == 200 else {
            let code: CoterieError.Code = answer.status == 504 ? .deadline : answer.status == 400 ? .badInput : .failed
            let lines: [Substring] = String(decoding: answer.body, as: UTF8.self).split(separator: "\n")
            throw CoterieError(code, "\(what): " + lines.joined(separator: "; "))
        }
        writeOut(answer.body)
        guard let missing = answer[StandingHeader.missing] else { return }
        let share = "\(answer[StandingHeader.answered] ?? "") of \(answer[StandingHeader.shards] ?? "")"
        writeError("coterie: \(what): partial answer from \(share) shards; missing: \(missing)")
    }
}
