// Gives Coterie's built-in containers, such as the worker and the elector, access to a cluster through the client
// library.
import Client
import Leases
import Model
import Protocol
import Queues
import Wire

/// The leases and queues of a cluster.
public final class ClusterAccess: LeaseService, QueueService {
    private let client: ClusterClient
    private var lastWaiting: PendingRequest?

    public init(_ client: ClusterClient) { self.client = client }

    public func lease(
        _ command: LeaseCommand, wait: TimeSpan?, done: @escaping (Result<LeaseResult, CoterieError>) -> Void
    ) {
        client.command(.lease(command), wait: wait) { result in
            switch result {
            case .success(.lease(let answer)): done(.success(answer))
            case .success(let other): done(.failure(ClusterAccess.unexpected(other)))
            case .failure(let error): done(.failure(error))
            }
        }
    }

    public func queue(
        _ command: QueueCommand, wait: TimeSpan?, done: @escaping (Result<QueueResult, CoterieError>) -> Void
    ) {
        let request: PendingRequest = client.command(.queue(command), wait: wait) { result in
            switch result {
            case .success(.queue(let answer)): done(.success(answer))
            case .success(let other): done(.failure(ClusterAccess.unexpected(other)))
            case .failure(let error): done(.failure(error))
            }
        }
        if wait != nil { lastWaiting = request }
    }

    public func endWait() -> Bool { lastWaiting.map(client.endWait) ?? false }

    public func waitingJobs(in tube: String, done: @escaping (Result<Int, CoterieError>) -> Void) {
        client.query(.queue(tube)) { result in
            if case .failure(let error) = result, error.code == .notFound { return done(.success(0)) }
            done(
                result.map {
                    Int(($0["current-jobs-ready"]?.intValue ?? 0) + ($0["current-jobs-delayed"]?.intValue ?? 0))
                })
        }
    }

    public func hasBackoff(in tube: String, done: @escaping (Result<Bool, CoterieError>) -> Void) {
        client.query(.queueSettings(tube)) {
            done($0.map { $0["settings"]?["backoffMilliseconds"]?.intValue ?? 0 > 0 })
        }
    }

    public func featureLevel(done: @escaping (Result<Int, CoterieError>) -> Void) {
        client.query(.version) { done($0.map { Int(clamping: $0["usableFeatureLevel"]?.intValue ?? 0) }) }
    }

    private static func unexpected(_ result: StateResult) -> CoterieError {
        CoterieError(.failed, "an answer of the wrong kind: \(result)")
    }
}
