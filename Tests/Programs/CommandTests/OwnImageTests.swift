import Testing
import Wire

@testable import NodeCommands

@Suite struct OwnImageTests {
    static let pulled = "sha256:" + String(repeating: "a", count: 64)
    static let named = "sha256:" + String(repeating: "b", count: 64)

    private func pod(image: String = "tools:1", id: String, state: JSONValue = ["running": [:]]) -> JSONValue {
        let status: JSONValue = ["name": "worker", "imageID": .string(id), "containerID": "run-2", "state": state]
        let containers: JSONValue = [
            ["name": "proxy", "image": "envoy"], ["name": "worker", "image": .string(image)],
        ]
        return ["spec": ["containers": containers], "status": ["containerStatuses": [status]]]
    }

    @Test(arguments: ["", "docker://", "docker.io/library/tools@", "docker-pullable://tools@"])
    func theStatusHasTheDigestBehindATag(prefix: String) throws {
        #expect(try OwnImage.read(pod(id: prefix + Self.pulled), after: "run-1")?.image == Self.pulled)
    }

    @Test func aNamedDigestComesFirstAndTheTagLast() throws {
        #expect(try OwnImage.read(pod(image: "tools@" + Self.named, id: Self.pulled), after: nil)?.image == Self.named)
        #expect(try OwnImage.read(pod(id: ""), after: nil)?.image == "tools:1")
    }

    @Test func theStatusOfAnEarlierRunDoesNotCount() throws {
        #expect(try OwnImage.read(pod(id: Self.pulled), after: "run-2")?.image == nil)
        #expect(try OwnImage.read(pod(id: Self.pulled, state: ["waiting": [:]]), after: nil)?.image == nil)
    }
}
