// The replicated copy of the list of hosts that a cluster of `coterie up --hosts` keeps. It is a ConfigMap with a name
// that no manifest can have. Only a client with the cluster's key or a node's socket may change it (``AccessTable``).
// Queries of ConfigMaps do not show it while it has the keys of `up --through-ssh`.
import Model
import Scheduling
import Wire

package enum ReplicatedHostList {
    /// The list's key in the ConfigMap, and the name of its copy in a node's data directory.
    package static let fileName: String = "hosts.json"
    /// The verb of the admin request that reads the list.
    package static let verb: String = "hosts"
    package static let reference: ConfigReference = ConfigReference(.configMap, "coterie:hosts")

    package static func command(storing list: JSONValue) -> SchedulingCommand {
        .applyConfig(ConfigObject(reference, [fileName: list.utf8]), seconds: 0)
    }

    static func isChanged(by command: SchedulingCommand) -> Bool {
        switch command {
        case .applyConfig(let object, _): object.reference == reference
        case .deleteConfig(let deleted): deleted == reference
        default: false
        }
    }

    /// A `ConfigMapList` document without the list of hosts, which is not an object of the user.
    package static func hidden(in list: JSONValue) -> JSONValue {
        .object(
            (list.objectValue ?? []).map { member in
                guard let items = member.value.arrayValue else { return member }
                return .init(member.key, .array(items.filter { $0["metadata"]?["name"] != .string(reference.name) }))
            })
    }
}

extension ReplicatedState {
    /// Nil unless `up --hosts` has started this cluster.
    package var hostList: JSONValue? {
        scheduling.config(ReplicatedHostList.reference)?.data[ReplicatedHostList.fileName]
            .flatMap { try? JSONValue(parsing: $0) }
    }

    /// Whether the cluster has `up --through-ssh`.
    package var hasTunnels: Bool {
        hostList?["hosts"]?.arrayValue?.contains { $0["tunnel"] != nil && $0["removed"] != true } ?? false
    }

    /// The answer to ``ReplicatedHostList/verb``. It needs no leader, and may be outdated.
    var hostListDocument: JSONValue {
        ["list": hostList ?? .null, "retired": .strings(scheduling.retired.map(\.description))]
    }

    /// The listed node with this name or id. The list still has a node that gossip and Raft have forgotten.
    package func listedNode(_ name: String) -> NodeID? {
        let entry: JSONValue? = hostList?["hosts"]?.arrayValue?.first {
            $0["id"] == .string(name) || $0["node"] == .string(name) && $0["removed"] != true
        }
        return entry?["id"]?.stringValue.flatMap { NodeID(text: $0) }
    }
}
