// The typed API, called as a server would call it: without the command line.
import API
import Client
import EventLoop
import Foundation
import Manifests
import Model
import TestSupport
import Testing

/// Runs `body` on an event loop of its own, with a clock that stands still.
private func withAPI<Value: Sendable>(
    _ cluster: TestCluster, _ body: @escaping @Sendable (ClusterAPI) async throws -> Value
) async throws -> Value {
    let address: SocketAddress = try #require(SocketAddress(text: cluster.nodes[0].socket))
    return try await withCheckedThrowingContinuation { continuation in
        Thread.detachNewThread {
            do {
                nonisolated(unsafe) let loop = try EventLoop()
                Task(executorPreference: loop.taskExecutor) {
                    let client = ClusterClient(
                        loop: loop, endpoints: [address], key: nil, origin: "a test", timeout: .seconds(30))
                    let api = ClusterAPI(client: client, loop: loop, caller: "a test") { 1_000_000_000 }
                    do { continuation.resume(returning: try await body(api)) } catch {
                        continuation.resume(throwing: error)
                    }
                    client.close()
                    loop.stop()
                }
                loop.run()
                loop.close()
            } catch { continuation.resume(throwing: error) }
        }
    }
}

extension Integration {
    @Suite struct TypedAPI {
        private func config(_ color: String) -> String {
            "{apiVersion: v1, kind: ConfigMap, metadata: {name: look}, data: {color: \(color)}}"
        }

        private let claim = """
            {apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: data},
             spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}}
            """

        private let deployment = """
            apiVersion: apps/v1
            kind: Deployment
            metadata: {name: web}
            spec:
              replicas: 0
              selector: {matchLabels: {app: web}}
              template:
                metadata: {labels: {app: web}}
                spec:
                  containers:
                    - {name: app, image: localhost/host, command: [sleep, "9"], envFrom: [{configMapRef: {name: look}}]}
            """

        private func files(_ texts: [String]) -> [ManifestFile] {
            texts.map { ManifestFile(name: "given", text: Array($0.utf8)) }
        }

        @Test func applyAndDeleteNeedNoCommandLine() async throws {
            try await withCluster(1) { cluster in
                func apply(_ texts: String...) async throws -> [String] {
                    let request = try ApplyRequest(files: files(texts))
                    let response: ApplyResponse = try await withAPI(cluster) { try await $0.apply(request) { _ in } }
                    #expect(try request.dryRun().items.map(\.object) == response.items.map(\.object))
                    return response.items.map { "\($0.object) \($0.outcome)" }
                }
                func delete(_ request: DeleteRequest) async throws -> [String] {
                    try await withAPI(cluster) { try await $0.delete(request) { _ in } }.deleted.map(\.name)
                }
                // A missing ConfigMap stops the request before anything is applied.
                await #expect(throws: ManifestFailure.self) { try await apply(claim, deployment) }
                #expect(
                    try await apply(config("red"), claim, deployment)
                        == ["persistentvolumeclaim/data created", "deployment/web created", "configmap/look created"])
                #expect(try await apply(deployment) == ["deployment/web unchanged"])
                #expect(try await apply(config("blue")) == ["configmap/look configured"])
                let stored = try await cluster.json(["get", "pvc", "data"])
                #expect(stored["metadata"]?["creationTimestamp"]?.stringValue?.hasPrefix("2001-09-09") == true)

                // So does an unknown kind.
                let names = [ObjectName(kind: "ConfigMap", name: "look"), ObjectName(kind: "Deploy", name: "web")]
                let error = await #expect(throws: CoterieError.self) {
                    try await delete(DeleteRequest(objects: names, claimTimeout: .zero))
                }
                #expect(error?.message == "unknown kind Deploy")
                let all = try DeleteRequest(files: files([claim, deployment, config("x")]), claimTimeout: .seconds(30))
                #expect(try await delete(all) == ["web", "look", "data"])
                #expect(try await cluster.coterie(["get", "deployment", "web"]).code == 4)
            }
        }
    }
}
