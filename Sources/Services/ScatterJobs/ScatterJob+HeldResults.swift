// Lets a job take cached results from its client, before any input. The client then leaves out the data of those shards.
// Such results are *held*: they are results like any other, so no root, leaf or retry ever needs that data.
import Model
import Scheduling

extension ScatterJob {
    /// Whether the job's client may have looked up results. With sources, only the root knows what the shards get.
    var isOfferedHeldResults: Bool {
        spec.cache && !spec.refresh && chain.sources.isEmpty && rootPod != nil
            && createdAtLevel >= FeatureLevel.heldResults && (!inputEnded || !results.isEmpty)
    }

    /// The workers' image is a part of the recipe, so it must be final.
    public var takesHeldResults: Bool {
        isOfferedHeldResults && !state.isTerminal && input.isEmpty && !inputEnded && !mayChangeImage
    }

    /// The feed also opens the job, because readers of results need its header, and a merge its files.
    mutating func take(held feed: ScatterJobCommand.Feed, now: UInt64) -> SchedulingResult {
        let last: ContentDigest? = feed.held.last?.blobs.first?.digest
        guard !results.contains(where: { $0.blobs.first?.digest == last }) else { return .unchanged }
        guard !state.isTerminal else { return hasEnded }
        guard takesHeldResults, feed.opens, feed.segments.isEmpty, !feed.isLast, feed.referred.allSatisfy(\.isValid)
        else { return invalid("reused result") }
        var all: ShardSet = done
        for batch in feed.held {
            guard !batch.blobs.isEmpty, batch.blobs.allSatisfy(\.isValid), batch.failed.isEmpty, batch.timedOut.isEmpty,
                batch.done.end <= ScatterGatherSpec.shardLimit, all.isDisjoint(with: batch.done)
            else { return invalid("reused result") }
            all.formUnion(batch.done)
        }
        let result: SchedulingResult = take(input: feed, now: now)
        guard result == .done else { return result }
        for batch in feed.held { append(batch) }
        refer(to: feed.referred)
        return .done
    }
}
