// Answers the question of `scatter --dry-run`. The job is prepared as for the log, and the content store looks it up.
import JobStores
import Model
import NodeCore
import NodePods
import Protocol
import ScatterJobs
import Wire

extension Agent {
    func previewJob(_ order: JSONValue, _ id: RequestID, _ authority: Authority) {
        do throws(CoterieError) {
            let malformed = CoterieError(.badInput, "malformed job")
            guard let bytes = order["preview"]?.stringValue.flatMap({ Base64.decode($0) }),
                var preview = try? JobPreview(encoded: bytes)
            else { throw malformed }
            if let refusal = scatter.refusal { throw refusal }
            let create = ScatterJobCommand(preview.job.id, key: 0, .create(preview.job))
            let sent = ClientCommand(
                session: SessionID(high: 0, low: 0), sequence: 1, firstOutstanding: 1, command: .scatter(create))
            guard case .command(let command) = try prepared(.command(sent), by: authority) else { throw malformed }
            preview.job = try core.previewedJob(command, by: authority)
            try currentContentHost().preview(preview, on: loop) { [weak self] result in
                switch result {
                case .success(let answer):
                    let document: JSONValue = ["answer": .string(Base64.encode(answer.encoded))]
                    self?.clients.respond(id, .success(document.utf8))
                case .failure(let error): self?.clients.respond(id, .failure(error))
                }
            }
        } catch { clients.respond(id, .failure(error)) }
    }
}
