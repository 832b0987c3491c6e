// Polls the stages of a pipeline while a client waits for the last one, and says why the earlier ones wait and which
// nodes a stage avoids.
import Client
import CommandKit
import EventLoop
import Model
import Wire

final class PipelineWatch {
    /// The documents of the last poll, with the last stage last.
    private(set) var documents: [JSONValue] = []
    private var isStopped: Bool = false

    init(of id: String, client: ClusterClient, loop: EventLoop, say: @escaping (String) -> Void) {
        let stages = EarlierStages(before: id, client)
        let restarts = RestartNotices(client, loop: loop, say: say)
        loop.spawn { [self] in
            var report = PipelineReport()
            var avoided = AvoidedNodes()
            var pause: TimeSpan = .milliseconds(500)
            while true {
                await loop.sleep(pause)
                guard !isStopped else { return }
                documents = await stages.documents()
                guard !isStopped, let last = documents.last else { continue }
                report.notices(about: documents.dropLast(), now: loop.now).forEach(say)
                for stage in documents.dropLast() { restarts.report(stage, isStage: true) }
                report.slotNotice(of: id, GatherProgress(document: last), now: loop.now).map(say)
                avoided.notices(about: documents, now: loop.now).forEach(say)
                // Without a running source, nothing that is left to report is urgent.
                pause = documents.dropLast().allSatisfy(GatherText.isOver) ? .seconds(5) : .milliseconds(500)
                if avoided.isPending { pause = min(pause, AvoidedNodes.quietTime) }
            }
        }
    }

    func stop() { isStopped = true }
}
