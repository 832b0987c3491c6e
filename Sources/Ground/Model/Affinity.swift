// Kubernetes' `affinity`: rules for the nodes on which a pod may run, and for the pods that it may run beside.

/// A requirement for the value of one label.
public struct LabelRequirement: Hashable, Sendable {
    public enum Relation: String, Sendable, CaseIterable {
        case isIn = "In"
        case isNotIn = "NotIn"
        case exists = "Exists"
        case doesNotExist = "DoesNotExist"
        case isGreater = "Gt"
        case isLess = "Lt"
    }

    public var key: String
    public var relation: Relation
    public var values: [String]

    public init(_ key: String, _ relation: Relation, _ values: [String] = []) {
        self.key = key
        self.relation = relation
        self.values = values
    }

    /// `value` is the label's value; nil if there is no such label.
    public func isMet(by value: String?) -> Bool {
        switch relation {
        case .isIn: value.map(values.contains) ?? false
        case .isNotIn: !(value.map(values.contains) ?? false)
        case .exists: value != nil
        case .doesNotExist: value == nil
        case .isGreater, .isLess:
            if let value = value.flatMap({ Int64($0) }), let bound = values.first.flatMap({ Int64($0) }) {
                relation == .isGreater ? value > bound : value < bound
            } else {
                false
            }
        }
    }
}

/// Rules for choosing a pod's node. All rules must hold when the pod is placed; they are not checked afterwards.
public struct Affinity: Hashable, Sendable {
    /// A selector for other pods, and a topology key (`place`): the node label, such as `kubernetes.io/hostname` or a
    /// zone, whose value says which nodes count as the same place.
    public struct Neighbours: Hashable, Sendable {
        public var labels: [LabelRequirement]
        public var place: String

        public init(labels: [LabelRequirement], place: String) {
            self.labels = labels
            self.place = place
        }

        public func include(_ pod: PodSpec) -> Bool { labels.allSatisfy { $0.isMet(by: pod.labels[$0.key]) } }
    }

    /// Node affinity: the node must meet all requirements of at least one of these lists. Empty: any node will do.
    public var nodes: [[LabelRequirement]] = []
    /// Pod affinity: a matching pod must run in the same topology domain.
    public var together: [Neighbours] = []
    /// Pod anti-affinity: no matching pod may run in the same topology domain.
    public var apart: [Neighbours] = []

    public init() {}
}
