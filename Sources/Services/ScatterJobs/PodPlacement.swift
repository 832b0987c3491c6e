// What a node tells a job's root about the job's pods. The record travels as members of the job's JSON document, where
// clients and roots of earlier releases read it too.
import Model
import Wire

public struct PodPlacement: Equatable, Sendable {
    /// The nodes of the pods that may keep their shards while they are silent, by pod name.
    public var podNodes: [String: String]
    /// The nodes of the pods that are not being stopped, by pod name. Nil if the node does not report them.
    public var wantedPods: [String: String]?
    /// How long the leader keeps a pod whose node does not answer.
    public var grace: TimeSpan
    /// Nil unless the job has `here`.
    public var leases: LeafLeases?
    /// The nodes on which the job may get a leaf.
    public var places: [String]
    /// The places at which the job is not known to fail, and whose resources suffice for a leaf.
    public var placesWithRoom: [String]
    /// By name, what is wrong with the nodes that have slow attempts of the job, such as `node b went down`.
    public var nodeFaults: [String: String] = [:]
    /// By name, the status messages of the pods that have failed or are being evicted.
    public var podEnds: [String: String] = [:]
    /// By name. Empty unless the job ``ScatterJob/watchesStarts``.
    public var leafPods: [String: LeafPod] = [:]

    public init(
        podNodes: [String: String], wantedPods: [String: String]?, grace: TimeSpan, leases: LeafLeases?,
        places: [String]
    ) {
        self.podNodes = podNodes
        self.wantedPods = wantedPods
        self.grace = grace
        self.leases = leases
        self.places = places
        placesWithRoom = places
    }

    // MARK: - In the job's document

    public var members: JSONMembers {
        var members: JSONMembers = .pairs(["podNodes": JSONValue(podNodes)])
        members.value("wantedPods", wantedPods.map { JSONValue($0) })
        members.value("graceMilliseconds", .int(grace.milliseconds))
        if let leases { members.append(leases.member) }
        members.value("places", .strings(places))
        if placesWithRoom != places { members.value("placesWithRoom", .strings(placesWithRoom)) }
        if !nodeFaults.isEmpty { members.value("nodeFaults", JSONValue(nodeFaults)) }
        if !podEnds.isEmpty { members.value("podEnds", JSONValue(podEnds)) }
        if !leafPods.isEmpty {
            members.value(
                "leafPods", .object(leafPods.sorted { $0.key < $1.key }.map { .init($0.key, $0.value.document) }))
        }
        return members
    }

    /// Members are missing if the job has no pods, or the node is of an earlier release. They count as empty.
    public init(inJob document: JSONValue) {
        self.init(
            podNodes: PodPlacement.texts(in: document["podNodes"]) ?? [:],
            wantedPods: PodPlacement.texts(in: document["wantedPods"]),
            grace: .milliseconds(document["graceMilliseconds"]?.intValue ?? 0), leases: LeafLeases(inJob: document),
            places: document["places"]?.arrayValue?.compactMap(\.stringValue) ?? [])
        placesWithRoom = document["placesWithRoom"]?.arrayValue?.compactMap(\.stringValue) ?? places
        nodeFaults = PodPlacement.texts(in: document["nodeFaults"]) ?? [:]
        podEnds = PodPlacement.texts(in: document["podEnds"]) ?? [:]
        for member in document["leafPods"]?.objectValue ?? [] { leafPods[member.key] = LeafPod(document: member.value) }
    }

    private static func texts(in object: JSONValue?) -> [String: String]? {
        object?.objectValue?.reduce(into: [:]) { texts, member in texts[member.key] = member.value.stringValue }
    }
}
