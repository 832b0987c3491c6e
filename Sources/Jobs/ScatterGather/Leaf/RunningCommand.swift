// What a leaf tells about the shard that it is running.
import Model
import ScatterCore

struct RunningCommand {
    let task: ShardTask
    let began: MonotonicTime
    /// The standard output so far. Nil if the leaf runs one program for all shards, because that program's standard
    /// output carries the answers.
    let output: ResultBuffer?
    let errors: OutputTail

    /// - Parameter request: the inspection request. Its `seen` list must contain only attempts on this node.
    func activity(for request: Inspection.Request, now: MonotonicTime) -> ShardActivity? {
        // The history also wants what a command prints while it saves its work.
        guard !task.isDropped || request.isForHistory, request.shard ?? task.order.shard == task.order.shard else {
            return nil
        }
        var activity = ShardActivity(shard: task.order.shard, attempt: task.order.number, node: "")
        let seen: ShardActivity =
            request.seen.first { $0.shard == activity.shard && $0.attempt == activity.attempt } ?? .absent
        let limit: Int = min(request.tailBytes, Inspection.Request.tailLimit)
        activity.milliseconds = max(1, Int((now - began).milliseconds))
        activity.standardError = StreamEnd(
            total: errors.total, bytes: errors.last(min(limit, seen.standardError.newBytes(of: errors.total))))
        if let output {
            let total = Int(output.count)
            activity.output = StreamEnd(total: total, bytes: output.last(min(limit, seen.output.newBytes(of: total))))
        }
        return activity
    }
}

extension Inspection.Answer {
    init(to request: Inspection.Request, about command: RunningCommand?, now: MonotonicTime) {
        self.init()
        (serial, running) = (request.serial, command?.activity(for: request, now: now).map { [$0] } ?? [])
    }
}

extension ResultBuffer {
    /// The last bytes; none if the disk fails.
    func last(_ limit: Int) -> [UInt8] {
        (try? read(at: count - min(count, UInt64(limit)), limit: limit)) ?? []
    }
}
