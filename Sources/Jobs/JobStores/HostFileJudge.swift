// Decides for one job whether the host's files behind earlier results are unchanged. It asks the node that has made a
// result, or the others if that one is away, and asks each node about each file once. Confined to the content store's
// event loop.
import EventLoop
import Model
import Protocol
import ScatterCore
import ScatterJobs
import Scheduling
import Wire

final class HostFileJudge {
    /// The files behind a result or a checkpoint.
    struct Claim {
        var node: String
        var lists: [Blob]
        var inline: [UInt8] = []
        var source: ContentCopies.Job
    }

    private enum Piece: Hashable {
        case list(ContentDigest)
        case inline([UInt8])
    }

    /// What one node has said; nil for no change.
    private struct Findings {
        var files: [HostFile: String?] = [:]
        var pieces: [Piece: String?] = [:]
    }

    private static let questionBytes: Int = 1 << 20
    private static let lost: String = "the list of the host's files that it has used is lost"

    private let copies: ContentCopies
    private let job: ScatterJob
    private var findings: [NodeID: Findings] = [:]

    init(for job: ScatterJob, _ copies: ContentCopies) { (self.job, self.copies) = (job, copies) }

    /// A new root or a retry looks at the files again.
    func serves(_ other: ScatterJob) -> Bool { job.key != 0 && (job.key, job.epoch) == (other.key, other.epoch) }

    /// For each claim, what has changed; nil if nothing has. Throws if a node that counts as running does not answer, because
    /// a needless run may take far longer than the wait.
    func changes(of claims: [Claim]) async throws(CoterieError) -> [String?] {
        let alive: Set<NodeID> = Set(copies.view.peers.filter(\.isAlive).map(\.id) + [copies.node])
        let nodes: [NodeView] = copies.view.nodes.filter { alive.contains($0.id) }
        let others: [NodeView] = nodes.filter { node in
            // The store's view does not say which nodes run plain jobs.
            var willing: NodeView = node
            willing.isolation = .runsPlainJobs
            return job.leafPod.map(willing.selects) ?? true
        }
        var changes: [String?] = claims.map { _ in nil }
        for (name, numbers) in Dictionary(grouping: claims.indices, by: { claims[$0].node }) {
            var open: [Int] = numbers
            for number in open { changes[number] = "no running node can check the host's files that it has used" }
            for node in nodes.first(where: { $0.name == name }).map({ [$0] }) ?? others where !open.isEmpty {
                let found: [String?] = try await self.changes(of: open.map { claims[$0] }, on: node)
                for (number, change) in zip(open, found) { changes[number] = change }
                open.removeAll { changes[$0] == nil }
            }
        }
        return changes
    }

    private func changes(of claims: [Claim], on node: NodeView) async throws(CoterieError) -> [String?] {
        var new: [Piece: [HostFile]?] = [:]
        func isNew(_ piece: Piece) -> Bool { new[piece] == nil && findings[node.id]?.pieces[piece] == nil }
        for claim in claims {
            for blob in claim.lists where isNew(.list(blob.digest)) {
                let bytes: [UInt8]? = blob.isReleased ? nil : try? await copies.fetch(blob, for: claim.source)
                new.updateValue(bytes.flatMap { try? [HostFile](list: $0) }, forKey: .list(blob.digest))
            }
            if isNew(.inline(claim.inline)) {
                new.updateValue(try? [HostFile](list: claim.inline), forKey: .inline(claim.inline))
            }
        }
        let files: Set<HostFile> = Set(new.values.compactMap { $0 }.joined())
        try await ask(node, about: files.filter { findings[node.id]?.files[$0] == nil })
        for case (let piece, let files?) in new {
            let change: String? = files.lazy.compactMap { self.findings[node.id]?.files[$0] ?? nil }.first
            findings[node.id, default: Findings()].pieces.updateValue(change, forKey: piece)
        }
        let known: [Piece: String?] = findings[node.id]?.pieces ?? [:]
        return claims.map { claim in
            (claim.lists.map { Piece.list($0.digest) } + [.inline(claim.inline)])
                .compactMap { known[$0] ?? HostFileJudge.lost }.first
        }
    }

    private func ask(_ node: NodeView, about files: some Collection<HostFile>) async throws(CoterieError) {
        var rest: ArraySlice<HostFile> = Array(files)[...]
        while !rest.isEmpty {
            var (question, bytes): (HostFileQuestion, Int) = (HostFileQuestion(), 0)
            (question.isPlain, question.isGuests) = (job.leafPod?.isOfPlainJob == true, copies.view.isGuests(job))
            for file in rest.prefix(4_096) where bytes < HostFileJudge.questionBytes {
                question.files.append(file)
                bytes += file.path.count + file.modules.reduce(64) { $0 + $1.utf8.count + 1 }
            }
            let answer: [UInt8]
            do {
                answer = try await copies.send(
                    ContentRequest(.hostFiles, bytes: question.encoded), to: node.id, for: copies.job(job))
            } catch {
                throw CoterieError(
                    .unavailable, "cannot check the files of node \(node.name) for the cache: \(error.message)")
            }
            guard let states = try? [HostFile.State](encoded: answer), !states.isEmpty else {
                throw CoterieError(.failed, "an answer of the wrong kind")
            }
            for (file, state) in zip(rest, states) {
                findings[node.id, default: Findings()].files.updateValue(
                    file.change(to: state, on: node.name), forKey: file)
            }
            rest = rest.dropFirst(states.count)
        }
    }
}
