// PersistentVolumeClaims: directories with names, which outlive the pods that use them. Each stays on one node.

/// The size and access mode that a claim requests.
public struct VolumeClaimTerms: Hashable, Sendable {
    public enum Access: String, Sendable, CaseIterable {
        /// Several pods may use the claim at the same time. They all run on the claim's node.
        case oneNode = "ReadWriteOnce"
        case onePod = "ReadWriteOncePod"
    }

    /// The size that the manifest asks for. Nothing enforces it.
    public var bytes: UInt64
    public var access: Access

    public init(bytes: UInt64, access: Access = .oneNode) {
        self.bytes = bytes
        self.access = access
    }
}

/// A claim as a manifest describes it.
public struct VolumeClaimSpec: Hashable, Sendable {
    public var name: String
    public var terms: VolumeClaimTerms

    public init(name: String, terms: VolumeClaimTerms) {
        self.name = name
        self.terms = terms
    }
}

/// The use of a claim as a volume of a pod.
public struct VolumeClaimUse: Hashable, Sendable {
    /// The claim's name. If `template` is set, this is only a prefix, and the full name is NAME-POD.
    public var name: String
    public var isReadOnly: Bool
    /// If set, each pod has a claim NAME-POD of its own with these terms. The claim is created when the pod gets its first
    /// node, and stays when the pod is deleted. This is how `volumeClaimTemplates` of a StatefulSet work.
    public var template: VolumeClaimTerms?
    /// The unique id of the claim, by which the node finds the data. Only the node that runs the pod sets it.
    public var uid: UInt64

    public init(name: String, isReadOnly: Bool = false, template: VolumeClaimTerms? = nil, uid: UInt64 = 0) {
        self.name = name
        self.isReadOnly = isReadOnly
        self.template = template
        self.uid = uid
    }

    public var isPerPod: Bool { template != nil }

    /// The name of the claim that a pod of this name uses.
    public func claim(ofPod pod: String) -> String { isPerPod ? "\(name)-\(pod)" : name }
}

extension Volume {
    /// The claim that each pod with this volume gets for itself, named as in `volumeClaimTemplates`; nil if there is none.
    public var claimTemplate: VolumeClaimSpec? {
        guard case .claim(let use) = source, let terms = use.template else { return nil }
        return VolumeClaimSpec(name: use.name, terms: terms)
    }
}

extension PodSpec {
    /// The claims that are made for this pod.
    public var ownClaims: [VolumeClaimSpec] {
        volumeClaims.compactMap { name, use in use.template.map { VolumeClaimSpec(name: name, terms: $0) } }
    }

    /// The claims that the pod uses, by name.
    public var volumeClaims: [(name: String, use: VolumeClaimUse)] {
        volumes.compactMap { volume in
            guard case .claim(let use) = volume.source else { return nil }
            return (use.claim(ofPod: name), use)
        }
    }
}
