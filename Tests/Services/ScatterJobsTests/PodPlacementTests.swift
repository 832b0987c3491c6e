import Model
import ScatterJobs
import Testing
import Wire

@Suite struct PodPlacementTests {
    @Test func `the members are those of release 0.4.0`() throws {
        let text =
            #"{"podNodes":{"p":"a"},"wantedPods":{"p":"a","q":"b"},"graceMilliseconds":5000,"#
            + #""leases":{"p":{"node":"a","renewed":true,"movable":false}},"places":["a","b"]}"#
        let leases = LeafLeases(leaves: ["p": .init(node: "a", isRenewed: true, isMovable: false)], grace: .seconds(5))
        let placement = PodPlacement(
            podNodes: ["p": "a"], wantedPods: ["p": "a", "q": "b"], grace: .seconds(5), leases: leases,
            places: ["a", "b"])
        #expect(JSONValue.object(placement.members).text() == text)
        #expect(PodPlacement(inJob: try JSONValue(parsing: text)) == placement)
    }

    @Test func `a document without pods has an empty placement`() {
        let empty = PodPlacement(podNodes: [:], wantedPods: nil, grace: .zero, leases: nil, places: [])
        #expect(PodPlacement(inJob: ["id": "j"]) == empty)
    }
}
