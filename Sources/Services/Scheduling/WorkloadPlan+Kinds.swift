// Plans the next step (pods to create and delete) for workloads other than those with a Deployment's rolling update.
import Model

extension WorkloadPlan {
    private static func step(_ workload: WorkloadRecord) -> WorkloadStep {
        WorkloadStep(id: workload.id, number: workload.step)
    }

    // MARK: - strategy: Recreate

    /// All pods of an earlier template end before the first one of the new template is created.
    static func recreating(_ workload: WorkloadRecord, _ sight: WorkloadSight) -> WorkloadStep {
        var step = step(workload)
        for pod in sight.pods where !pod.deleting {
            let isWanted = (workload.number(of: pod.name) ?? .max) < workload.replicas && workload.matches(pod)
            if !isWanted || pod.status.phase.isTerminal && sight.mayReplace(pod) { step.deletes.append(pod.name) }
        }
        if sight.pods.allSatisfy(workload.matches) {
            step.creates = (0..<workload.replicas).filter { !sight.isTaken(workload.podName($0)) }
        }
        return step
    }

    // MARK: - StatefulSet

    /// - Pods start in the order of their numbers, each when the one before is ready, and end in the opposite order.
    ///   With `podManagementPolicy: Parallel` no pod waits for another.
    /// - A changed template replaces the pods one after another, the highest number first, down to `partition`.
    ///   Outdated pods that are not ready are deleted at once: so a corrected template replaces the pods of a bad one,
    ///   which Kubernetes leaves to the operator. They stay while the new template does not work either.
    static func ordered(_ workload: WorkloadRecord, _ rules: OrderedRules, _ sight: WorkloadSight) -> WorkloadStep {
        var step = step(workload)
        let pods = sight.pods.map { (number: workload.number(of: $0.name) ?? .max, pod: $0) }
            .sorted { ($0.number, $0.pod.name) < ($1.number, $1.pod.name) }
        let surplus = pods.filter { $0.number >= workload.replicas }
        if rules.isParallel {
            step.deletes = surplus.filter { !$0.pod.deleting }.map(\.pod.name)
        } else if let last = surplus.last, !last.pod.deleting {
            step.deletes = [last.pod.name]
        }
        let wanted = pods.filter { $0.number < workload.replicas }
        for (_, pod) in wanted where !pod.deleting && pod.status.phase.isTerminal && sight.mayReplace(pod) {
            step.deletes.append(pod.name)
        }
        let present = Dictionary(wanted.map { ($0.number, $0.pod) }, uniquingKeysWith: { first, _ in first })
        for number in 0..<workload.replicas {
            if let pod = present[number] {
                if !rules.isParallel, !sight.isSteady(pod) { break }
            } else if !sight.isTaken(workload.podName(number)) {
                step.creates.append(number)
                if !rules.isParallel { break }
            }
        }
        guard step.isEmpty else { return step }
        let outdated = wanted.filter { $0.number >= rules.partition && !$0.pod.shouldStop && !workload.matches($0.pod) }
        let spent: [String] = sight.spentPods(of: workload)
        if let failing = outdated.last(where: {
            !$0.pod.isUp && !workload.hasFaultyNewPod || spent.contains($0.pod.name)
        }) {
            step.deletes = [failing.pod.name]
        } else if let next = outdated.last, wanted.allSatisfy({ sight.isSteady($0.pod) }) {
            step.deletes = [next.pod.name]
        }
        return step
    }

    // MARK: - DaemonSet

    static func onEveryNode(_ workload: WorkloadRecord, _ sight: WorkloadSight) -> WorkloadStep {
        var step = step(workload)
        let names = sight.nodeNames(for: workload)
        var kept: [PodRecord] = []
        for pod in sight.pods where !pod.deleting {
            let isWanted = pod.spec.nodeName.map(names.contains) ?? false
            if !isWanted || pod.status.phase.isTerminal && sight.mayReplace(pod) {
                step.deletes.append(pod.name)
            } else {
                kept.append(pod)
            }
        }
        step.nodes = names.filter { !sight.isTaken(workload.pod(on: $0).name) }.sorted()
        let outdated = kept.filter { !workload.matches($0) }
        let spent: [String] = sight.spentPods(of: workload)
        let failing: Set<String> = Set(
            outdated.filter { !$0.isUp && !workload.hasFaultyNewPod || spent.contains($0.name) }.map(\.name))
        step.deletes += failing.sorted()
        // Delete ready outdated pods only as long as the promised minimum of pods stays ready. So the roll-out waits
        // for new pods to become ready.
        let steady: [PodRecord] = kept.filter { sight.isSteady($0) && !failing.contains($0.name) }
        let spare = steady.count - workload.promised
        step.deletes += steady.filter { !workload.matches($0) }.prefix(max(0, spare)).map(\.name)
        return step
    }

    // MARK: - Job

    /// Runs as many pods at a time as the Job says. `SchedulingMachine` records which of them have succeeded.
    static func working(_ workload: WorkloadRecord, _ rules: JobRules, _ sight: WorkloadSight) -> WorkloadStep {
        var step = step(workload)
        guard let job = workload.job, job.state == .running else { return step }
        let running = sight.pods.filter { !$0.status.phase.isTerminal }
        step.deletes = sight.pods.filter { $0.status.phase == .failed && !$0.deleting && sight.mayReplace($0) }.map(
            \.name)
        let free = rules.parallelism - running.count
        let open = (0..<workload.replicas).lazy.filter {
            !job.succeeded.contains($0) && !sight.isTaken(workload.podName($0))
        }
        step.creates = Array(open.prefix(max(0, free)))
        return step
    }
}

extension WorkloadSight {
    /// The nodes on which a DaemonSet should have a pod. A node that is cordoned or not alive gets no new one, but keeps
    /// the one that it has.
    func nodeNames(for workload: WorkloadRecord) -> Set<String> {
        let occupied = Set(pods.compactMap(\.node))
        let fitting = nodes.filter { node in
            Placement.selects(workload.definition.template, node)
                && (node.isAlive && !node.isCordoned || occupied.contains(node.id))
        }
        return Set(fitting.map(\.name))
    }
}
