// A client's requests to inspect or cancel shards, and the answers of the leaves.
import Model
import ScatterJobs

extension RootMachine {
    /// - Parameter at: the sender's connection, which is a leaf's for an answer and otherwise a client's.
    mutating func inspect(_ inspection: Inspection, at: Int, now: MonotonicTime) {
        let sender: LeafID = links[at].id
        switch inspection {
        case .request(let request):
            let running = plan.oldestAttempts(startedBy: now).filter { request.shard ?? $0.shard == $0.shard }
            let shards: [InspectedShard] = running.map { id, shard, leaf in
                var presumed = ShardActivity(
                    shard: shard, attempt: attempts[id]?.number ?? 1, node: plan.node(of: leaf))
                presumed.label = attempts[id]?.label ?? ""
                return InspectedShard(leaf: isInspectable(leaf) ? leaf : nil, presumed: presumed)
            }
            effects.append(.inspect(request, shards, client: sender))
        case .answer(let answer) where answer.serial == RootMachine.samplingSerial: noteLogs(answer.running)
        case .answer(var answer):
            for index in answer.running.indices {
                answer.running[index].node = links[at].node
                answer.running[index].label = label(of: answer.running[index].shard)
            }
            effects.append(.inspected(answer, by: sender))
        case .cancel(let shards, let onlyWaiting):
            let places = onlyWaiting ? [] : plan.places(of: shards).sorted(by: <)
            for (shard, leaf) in places where isInspectable(leaf) {
                send(.inspection(.interrupt(shard: shard)), to: leaf)
            }
            review(now: now)
            var answer = Inspection.Answer()
            answer.spared = plan.cancel(shards, onlyWaiting: onlyWaiting, now: now)
            answer.isLast = true
            send(.inspection(.answer(answer)), to: sender)
        case .interrupt: break
        }
    }

    func isInspectable(_ leaf: LeafID) -> Bool { position(of: leaf) != nil }

    private func label(of shard: Int) -> String {
        attempts.lazy.filter { $0.value.shard == shard }.min { $0.key < $1.key }?.value.label ?? ""
    }
}
