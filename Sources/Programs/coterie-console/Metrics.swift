// Converts the node's documents into the Prometheus text format (version 0.0.4). docs/reference/metrics.md says what
// each metric is good for; a test checks that page, the alert rules and the dashboard against this file.
import Wire

struct Metrics {
    private var out = ""

    static func text(status: JSONValue, raft: JSONValue, node: JSONValue, usage: JSONValue, problems: JSONValue)
        -> String
    {
        var metrics = Metrics()
        metrics.addCluster(status)
        metrics.addHealth(status, node, problems)
        metrics.addLog(status, raft, node)
        metrics.addRequests(raft, node)
        metrics.addQueues(status, node)
        metrics.addPods(status, node)
        metrics.addUsage(usage)
        metrics.addFlows(node["flows"]?.arrayValue ?? [])
        metrics.addGossip(raft, node)
        metrics.addProcess(status, node)
        return metrics.out
    }

    // MARK: - Families

    private typealias Labels = KeyValuePairs<String, String>

    private enum Kind: String { case gauge, counter, histogram }

    /// Adds a family, unless no value is known.
    private mutating func add(
        _ name: String, _ kind: Kind, _ help: String, _ samples: [(labels: Labels, value: Double?)]
    ) {
        let known = samples.compactMap { sample in sample.value.map { (sample.labels, $0) } }
        guard !known.isEmpty else { return }
        begin(name, kind, help)
        for (labels, value) in known { add(name, Metrics.text(labels), value) }
    }

    private mutating func add(_ name: String, _ kind: Kind, _ help: String, _ value: JSONValue?) {
        add(name, kind, help, [([:], value?.doubleValue)])
    }

    /// Adds a family with one sample for each member of `values`.
    private mutating func add(_ name: String, _ kind: Kind, _ help: String, by label: String, _ values: JSONValue?) {
        add(name, kind, help, (values?.objectValue ?? []).map { ([label: $0.key], $0.value.doubleValue) })
    }

    /// Adds a histogram, or several that a label tells apart.
    private mutating func add(_ name: String, _ help: String, histograms: [(labels: Labels, document: JSONValue?)]) {
        begin(name, .histogram, help)
        for (labels, document) in histograms {
            let bounds = document?["bounds"]?.arrayValue ?? []
            var sum = 0.0
            for (index, count) in (document?["counts"]?.arrayValue ?? []).enumerated() {
                sum += count.doubleValue ?? 0
                let bound = index < bounds.count ? "\(bounds[index].doubleValue ?? 0)" : "+Inf"
                add(name + "_bucket", Metrics.text(labels, and: ("le", bound)), sum)
            }
            add(name + "_sum", Metrics.text(labels), document?["sum"]?.doubleValue ?? 0)
            add(name + "_count", Metrics.text(labels), sum)
        }
    }

    private mutating func begin(_ name: String, _ kind: Kind, _ help: String) {
        out += "# HELP \(name) \(help)\n# TYPE \(name) \(kind)\n"
    }

    private mutating func add(_ name: String, _ labels: String, _ value: Double) {
        // Whole numbers without a fraction are shorter, and there are hundreds of them.
        let isWhole = value.magnitude < 1e15 && value == value.rounded()
        out += "\(name)\(labels) \(isWhole ? "\(Int64(value))" : "\(value)")\n"
    }

    private static func text(_ labels: Labels, and last: (String, String)? = nil) -> String {
        let all = labels.map { ($0.key, $0.value) } + (last.map { [$0] } ?? [])
        guard !all.isEmpty else { return "" }
        let texts = all.map { label, value in
            let escaped = value.replacing("\\", with: "\\\\").replacing("\"", with: "\\\"").replacing("\n", with: "\\n")
            return "\(label)=\"\(escaped)\""
        }
        return "{\(texts.joined(separator: ","))}"
    }

    // MARK: - The cluster and its log

    private mutating func addCluster(_ status: JSONValue) {
        add("coterie_members", .gauge, "Members by state, as this node sees them.", by: "state", status["members"])
        let quorum = status["quorum"]
        add("coterie_voters", .gauge, "Nodes that vote.", quorum?["voters"])
        add("coterie_voters_alive", .gauge, "Voters that this node knows to be alive.", quorum?["alive"])
        add("coterie_voters_needed", .gauge, "Voters without which nothing is decided.", quorum?["needed"])
        let role = status["node"]?["role"]?.stringValue ?? "none"
        add(
            "coterie_raft_role", .gauge, "1 for the role that this node has.",
            ["leader", "voter", "learner", "none", "fenced"].map { (["role": $0], $0 == role ? 1 : 0) })
        add(
            "coterie_raft_has_leader", .gauge, "1 if this node knows a leader.",
            [([:], status["leader"]?.isNull == false ? 1 : 0)])
    }

    private mutating func addHealth(_ status: JSONValue, _ node: JSONValue, _ problems: JSONValue) {
        add("coterie_nodes", .gauge, "Nodes by condition, as this node sees them.", by: "condition", node["conditions"])
        add(
            "coterie_tolerated_failures", .gauge, "How many more voters may fail before the cluster stops.",
            status["toleratedFailures"])
        add(
            "coterie_problems", .gauge, "Entries in the list of problems, by severity.",
            [
                (["severity": "problem"], problems["total"]?.doubleValue),
                (["severity": "notice"], problems["notices"]?["total"]?.doubleValue),
            ])
    }

    private mutating func addLog(_ status: JSONValue, _ raft: JSONValue, _ node: JSONValue) {
        add("coterie_raft_term", .gauge, "The current term.", raft["term"])
        add("coterie_raft_commit_index", .gauge, "Highest log entry known to be committed.", raft["commitIndex"])
        add("coterie_raft_applied_index", .gauge, "Highest log entry applied.", raft["appliedIndex"])
        add("coterie_raft_durable_index", .gauge, "Highest log entry on this node's disk.", raft["durableIndex"])
        add("coterie_raft_snapshot_index", .gauge, "Log entry that the newest snapshot covers.", raft["snapshotIndex"])
        add(
            "coterie_raft_commit_duration_seconds",
            "From the proposal of a log entry until a majority had it on disk, measured by the leader.",
            histograms: [([:], node["commitSeconds"])])
        add("coterie_raft_leader_changes_total", .counter, "New leaders that this node saw.", node["leaderChanges"])
        add("coterie_raft_elections_won_total", .counter, "How often this node became leader.", node["electionsWon"])
        add(
            "coterie_raft_leaderless_seconds", "For how long this node knew no leader, each time.",
            histograms: [([:], node["leaderlessSeconds"])])
        add(
            "coterie_disk_sync_duration_seconds", "How long the disk took for each write of the journal and its sync.",
            histograms: [([:], node["syncSeconds"])])
        add("coterie_disk_written_bytes_total", .counter, "Log entries written to disk.", node["writtenBytes"])
        add(
            "coterie_disk_failed", .gauge, "1 if this node writes nothing more, because its disk failed.",
            [([:], status["storage"]?.stringValue.map { $0 == "ok" ? 0 : 1 })])
        add("coterie_disk_free_bytes", .gauge, "Free space where the data directory is.", node["diskFreeBytes"])
        add("coterie_disk_size_bytes", .gauge, "Size of the file system with the data directory.", node["diskBytes"])
    }

    // MARK: - Clients

    private mutating func addRequests(_ raft: JSONValue, _ node: JSONValue) {
        add("coterie_sessions", .gauge, "Client sessions that the cluster remembers.", raft["sessions"])
        add(
            "coterie_request_duration_seconds",
            "From the arrival of a client's command or read at this node until its answer, without those that wait for a job or lease.",
            histograms: (node["requestSeconds"]?.objectValue ?? []).map { (["kind": $0.key], $0.value) })
        add(
            "coterie_request_failures_total", .counter, "Commands of clients that failed, by the code of the error.",
            by: "code", node["requestFailures"])
        add("coterie_requests_under_way", .gauge, "Commands and reads without an answer yet.", node["requestsUnderWay"])
        add(
            "coterie_requests_waiting", .gauge, "Clients that wait for a job or a lease, at the leader.",
            node["requestsWaiting"])
        add(
            "coterie_requests_resent_total", .counter,
            "Commands that were given to a leader again, because no answer came.", node["requestsResent"])
        add("coterie_connections", .gauge, "Open client connections of this node.", node["connections"])
        add(
            "coterie_refused_connections_total", .counter, "Connections that were refused.", node["refusedConnections"])
        for (direction, text) in [("received", "Bytes received, by whom from."), ("sent", "Bytes sent, by whom to.")] {
            add(
                "coterie_network_\(direction)_bytes_total", .counter, text,
                (node["traffic"]?.objectValue ?? []).map { (["peer": $0.key], $0.value[direction]?.doubleValue) })
        }
    }

    // MARK: - Queues

    private static let jobStates = ["ready", "reserved", "delayed", "buried"]

    private mutating func addQueues(_ status: JSONValue, _ node: JSONValue) {
        let queues = status["queues"]
        add(
            "coterie_queue_jobs", .gauge, "Jobs in the cluster by state.",
            Metrics.jobStates.map { (["state": $0], queues?[$0]?.doubleValue) })
        add("coterie_queue_tubes", .gauge, "Tubes in the cluster.", queues?["tubes"])
        let memory = status["queueMemory"]
        add("coterie_queue_memory_bytes", .gauge, "Memory that the jobs of all queues take.", memory?["bytes"])
        add("coterie_queue_memory_limit_bytes", .gauge, "At this much memory, puts are refused.", memory?["limit"])
        let totals = node["queue"]
        add("coterie_queue_puts_total", .counter, "Jobs that were put.", totals?["puts"])
        add(
            "coterie_queue_reservations_total", .counter, "Jobs that workers got, counted by the leader.",
            totals?["reservations"])
        add("coterie_queue_timeouts_total", .counter, "Jobs whose worker let the time run out.", totals?["timeouts"])
        add("coterie_queue_releases_total", .counter, "Releases of jobs by workers.", totals?["releases"])
        add("coterie_queue_buries_total", .counter, "Burials of jobs by workers.", totals?["buries"])
        add("coterie_queue_kicks_total", .counter, "Kicks of buried and delayed jobs.", totals?["kicks"])
        add(
            "coterie_queue_wait_seconds", "How long jobs were ready before their first worker, measured by the leader.",
            histograms: [([:], totals?["waitSeconds"])])
        let tubes = node["tubes"]?.arrayValue ?? []
        // The entry without a name sums up the unlisted tubes. Its label cannot collide, because no tube's name has a
        // space.
        func name(_ tube: JSONValue) -> String { tube["name"]?.stringValue ?? "all others" }
        add(
            "coterie_tube_jobs", .gauge, "Jobs by tube and state; only the busiest tubes have names.",
            tubes.flatMap { tube in
                Metrics.jobStates.map { (["tube": name(tube), "state": $0], tube[$0]?.doubleValue) }
            })
        add(
            "coterie_tube_puts_total", .counter, "Jobs that were put, by tube.",
            tubes.map { (["tube": name($0)], $0["puts"]?.doubleValue) })
        add(
            "coterie_tube_deletes_total", .counter, "Jobs that were deleted or purged, by tube.",
            tubes.map { (["tube": name($0)], $0["deletes"]?.doubleValue) })
        add(
            "coterie_tube_next_job_age_seconds", .gauge,
            "Age of the job that the next worker gets; 0 if none is ready.",
            tubes.filter { $0["name"]?.isNull == false }.map {
                (["tube": name($0)], $0["nextJobAgeSeconds"]?.doubleValue ?? 0)
            })
    }

    // MARK: - Pods

    private mutating func addPods(_ status: JSONValue, _ node: JSONValue) {
        add("coterie_pods", .gauge, "Pods in the cluster by phase.", by: "phase", status["pods"])
        add(
            "coterie_pattern_pods", .gauge, "Pods by the kind of object that they belong to, and by phase.",
            (node["patternPods"]?.arrayValue ?? []).flatMap { counts in
                ["pending", "running", "succeeded", "failed"].map {
                    (["pattern": counts["pattern"]?.stringValue ?? "", "phase": $0], counts[$0]?.doubleValue)
                }
            })
        add(
            "coterie_pod_start_duration_seconds",
            "From the order to start a pod on this node, with its images here, until it ran.",
            histograms: [([:], node["podStartSeconds"])])
        add("coterie_gathers", .gauge, "Scatter-gather jobs that the cluster remembers.", by: "state", node["gathers"])
        add(
            "coterie_gather_shards", .gauge, "Shards of all scatter-gather jobs that the cluster remembers.",
            by: "state", node["shards"])
        add(
            "coterie_gather_wanted_cores", .gauge, "Cores that the running and waiting shards could keep busy.",
            node["wantedCores"])
    }

    // MARK: - Usage

    private mutating func addUsage(_ node: JSONValue) {
        add("coterie_node_cores", .gauge, "Cores that this node offers to pods.", node["cores"])
        add("coterie_node_gpus", .gauge, "GPUs that this node offers to pods.", node["gpus"])
        add("coterie_node_cpu_seconds_total", .counter, "CPU time of the whole machine.", node["cpuSeconds"])
        add("coterie_node_memory_bytes", .gauge, "Memory in use on the whole machine.", node["memoryBytes"])
        add("coterie_node_memory_size_bytes", .gauge, "Memory of the machine.", node["machineMemoryBytes"])
        let families: [(name: String, kind: Kind, help: String, member: String)] = [
            ("coterie_pod_cpu_seconds_total", .counter, "CPU time of a pod on this node.", "cpuSeconds"),
            ("coterie_pod_cpu_limit_cores", .gauge, "The sum of its containers' CPU limits.", "cpuLimit"),
            (
                "coterie_pod_throttled_seconds_total", .counter,
                "Length of the scheduler periods in which its containers reached their CPU limits.", "throttledSeconds"
            ),
            ("coterie_pod_memory_bytes", .gauge, "Its memory, without idle file cache.", "memoryBytes"),
            ("coterie_pod_memory_limit_bytes", .gauge, "The sum of its containers' memory limits.", "memoryLimitBytes"),
            ("coterie_pod_running_shard", .gauge, "The number of the shard that a leaf runs.", "shard"),
        ]
        for family in families {
            begin(family.name, family.kind, family.help)
            for pod in node["pods"]?.arrayValue ?? [] {
                guard let value = pod[family.member]?.doubleValue else { continue }
                let gather: (String, String)? = pod["gather"]?.stringValue.map { ("gather", $0) }
                add(family.name, Metrics.text(["pod": pod["name"]?.stringValue ?? ""], and: gather), value)
            }
        }
    }

    // MARK: - Flows

    private mutating func addFlows(_ flows: [JSONValue]) {
        let families: [(name: String, kind: Kind, help: String, member: String)] = [
            ("coterie_flow_delivered_total", .counter, "Input that a container or Service has delivered.", "delivered"),
            ("coterie_flow_filtered_total", .counter, "Input that it has dropped on purpose.", "filtered"),
            ("coterie_flow_failed_total", .counter, "Input that it has dropped by a fault.", "failed"),
            ("coterie_flow_waiting", .gauge, "Input that it has taken, and not yet delivered or dropped.", "waiting"),
            ("coterie_flow_unread_bytes", .gauge, "Input that is still in its files.", "unreadBytes"),
        ]
        for family in families {
            begin(family.name, family.kind, family.help)
            for flow in flows {
                func text(_ value: JSONValue?) -> String { value?.stringValue ?? "" }
                let labels: Labels = [
                    "kind": text(flow["object"]?["kind"]), "name": text(flow["object"]?["name"]),
                    "container": text(flow["container"]), "flow": text(flow["name"]), "unit": text(flow["unit"]),
                ]
                add(family.name, Metrics.text(labels), flow[family.member]?.doubleValue ?? 0)
            }
        }
    }

    // MARK: - The node

    private mutating func addGossip(_ raft: JSONValue, _ node: JSONValue) {
        add(
            "coterie_gossip_health_score", .gauge, "Lifeguard's local health multiplier; 0 is healthy.",
            raft["healthScore"])
        add(
            "coterie_gossip_failed_probes_total", .counter, "Members that did not answer in time.", node["probesFailed"]
        )
        add(
            "coterie_gossip_death_detection_seconds",
            "How long members had been silent when this node found them dead.",
            histograms: [([:], node["silenceOfDeadSeconds"])])
        add(
            "coterie_refused_datagrams_total", .counter,
            "Datagrams that could not be opened: foreign, forged or repeated.", node["refusedDatagrams"])
        add(
            "coterie_dropped_datagrams_total", .counter, "Datagrams that this host could not send.",
            node["droppedDatagrams"])
        add(
            "coterie_dropped_frames_total", .counter,
            "Frames to peers that were dropped because they could not be sent.", node["droppedFrames"])
    }

    private mutating func addProcess(_ status: JSONValue, _ node: JSONValue) {
        add(
            "coterie_loop_longest_turn_seconds", .gauge,
            "Longest turn of the event loop in the last one to two minutes.",
            node["longestTurnSeconds"])
        add(
            "coterie_loop_turn_duration_seconds", "How long the event loop was busy without a pause.",
            histograms: [([:], node["turnSeconds"])])
        add("coterie_stalls_total", .counter, "How often this process had been stopped for a while.", node["stalls"])
        add(
            "coterie_build_info", .gauge, "Always 1, with the release and the cluster's feature level.",
            [
                (
                    [
                        "version": node["version"]?.stringValue ?? "", "commit": node["commit"]?.stringValue ?? "",
                        "feature_level": node["featureLevel"]?.intValue.map { "\($0)" } ?? "",
                    ], 1
                )
            ])
        add("process_start_time_seconds", .gauge, "When the agent began, since 1970.", node["startedSeconds"])
        add("process_resident_memory_bytes", .gauge, "Resident memory of the agent.", node["residentBytes"])
        add("process_cpu_seconds_total", .counter, "CPU time of the agent.", node["cpuSeconds"])
        add("process_open_fds", .gauge, "Open file descriptors of the agent.", node["openDescriptors"])
        add("process_max_fds", .gauge, "How many file descriptors the agent may open.", node["descriptorLimit"])
    }
}
