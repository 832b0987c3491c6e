// Connects the supplied containers to a cluster through the client library.
import Client
import Leases
import Model
import Protocol
import Queues

/// The leases and queues of a cluster.
public final class ClusterAccess: LeaseService, QueueService {
    private let client: ClusterClient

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
        client.command(.queue(command), wait: wait) { result in
            switch result {
            case .success(.queue(let answer)): done(.success(answer))
            case .success(let other): done(.failure(ClusterAccess.unexpected(other)))
            case .failure(let error): done(.failure(error))
            }
        }
    }

    private static func unexpected(_ result: StateResult) -> CoterieError {
        CoterieError(.failed, "an answer of the wrong kind: \(result)")
    }
}
