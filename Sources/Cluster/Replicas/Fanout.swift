// Requests that go to several nodes at a time.
import EventLoop
import Model

/// Starts `request` for each of the nodes.
public func askEach<Answer>(
    _ nodes: some Sequence<NodeID>, on loop: EventLoop,
    _ request: @escaping (NodeID) async throws(CoterieError) -> Answer
) -> [(node: NodeID, answer: LoopFuture<Answer>)] {
    nodes.map { node in (node, LoopFuture(on: loop) { () throws(CoterieError) in try await request(node) }) }
}

/// The outcome of writing copies to the first nodes of a list that accept the write.
public struct CopyPlacement<Answer> {
    public private(set) var written: [(node: NodeID, answer: Answer)] = []
    public private(set) var failed: [(node: NodeID, error: CoterieError)] = []

    /// Writes as many copies at a time as are missing. Stops when enough copies are written, or too few candidates are
    /// left.
    public init(
        copies: Int, among candidates: [NodeID], on loop: EventLoop,
        write: @escaping (NodeID) async throws(CoterieError) -> Answer
    ) async {
        var left: ArraySlice<NodeID> = candidates[...]
        while case let missing = copies - written.count, missing > 0, left.count >= missing {
            for (node, answer) in askEach(left.prefix(missing), on: loop, write) {
                do { written.append((node, try await answer.value())) } catch { failed.append((node, error)) }
            }
            left = left.dropFirst(missing)
        }
    }
}
