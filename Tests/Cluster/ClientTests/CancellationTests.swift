import EventLoop
import Leases
import Model
import Protocol
import Queues
import Testing
import Wire

@testable import Client

/// What becomes of requests whose task is cancelled.
@Suite struct CancellationTests {
    private func client(_ loop: EventLoop, _ node: FakeNode) -> ClusterClient {
        ClusterClient(
            loop: loop, endpoints: [node.address], key: nil, origin: "a test", timeout: .seconds(120), seed: 1)
    }

    /// Starts a request in a task of its own, cancels the task when the node has the request, and returns the error.
    private func cancelled(
        _ loop: EventLoop, when hasArrived: () -> Bool, _ body: @escaping (ClusterClient) async throws -> Void,
        _ client: ClusterClient
    ) async -> CoterieError? {
        let box = Transfer((client, body))
        let task = Task(executorPreference: loop.taskExecutor) { () -> CoterieError? in
            await failure { try await box.value.1(box.value.0) }
        }
        while !hasArrived() { await loop.sleep(.milliseconds(1)) }
        task.cancel()
        return await task.value
    }

    @Test func aReadEndsAtOnceAndTheNodeIsTold() throws {
        try onLoop { loop in
            let node = try FakeNode(loop)
            var (asked, told) = (0, 0)
            node.onRequest = { _, _, _ in asked += 1 }
            node.onFrame = { kind, _, _ in if kind == .cancel { told += 1 } }
            let client = client(loop, node)
            let error = await cancelled(loop, when: { asked == 1 }, { _ = try await $0.query(.status) }, client)
            #expect(error == RequestEngine.cancelledError)
            while told == 0 { await loop.sleep(.milliseconds(1)) }
            client.close()
            node.stop()
        }
    }

    @Test func aJobThatIsGrantedMeanwhileIsGivenBack() throws {
        try onLoop { loop in
            let node = try FakeNode(loop)
            var waits: [ClientCommand] = []
            var returned: [QueueCommand] = []
            node.onRequest = { request, channel, connection in
                guard let command = request.command, case .queue(let queue) = command.command else { return }
                if case .release = queue {
                    returned.append(queue)
                    return connection.succeed(channel, StateResult.queue(.done).encoded)
                }
                waits.append(command)
                // The job came just before the cancellation: the repeated command gets the first one's answer.
                let job = ReservedJob(id: 7, tube: "t", priority: 5, ttrMilliseconds: 60_000, lease: 9, body: [])
                if waits.count == 2 { connection.succeed(channel, StateResult.queue(.reserved([job])).encoded) }
            }
            let client = client(loop, node)
            let error = await cancelled(
                loop, when: { waits.count == 1 },
                { _ = try await $0.command(.queue(.reserve(tubes: ["t"], holder: 0, count: 1)), wait: .seconds(60)) },
                client)
            #expect(error == RequestEngine.cancelledError)
            #expect(waits.count == 2 && waits[0].session == waits[1].session)
            #expect(waits[0].sequence == waits[1].sequence && waits[1].wait == .zero)
            #expect(returned == [.release(id: 7, lease: 9, priority: 5, delayMilliseconds: 0)])
            client.close()
            node.stop()
        }
    }

    @Test func aLeaseThatIsGrantedMeanwhileIsGivenBack() throws {
        try onLoop { loop in
            let node = try FakeNode(loop)
            var asked = 0
            var returned: [LeaseCommand] = []
            node.onRequest = { request, channel, connection in
                guard case .lease(let lease) = request.command?.command else { return }
                if case .release = lease {
                    returned.append(lease)
                    return connection.succeed(channel, StateResult.lease(.released).encoded)
                }
                asked += 1
                guard asked == 2 else { return }
                let granted = LeaseResult.granted(token: 3, expiresInMilliseconds: 1_000)
                connection.succeed(channel, StateResult.lease(granted).encoded)
            }
            let client = client(loop, node)
            let acquire = LeaseCommand.acquire(key: "k", holder: "h", info: [:], ttlMilliseconds: 1_000)
            let error = await cancelled(
                loop, when: { asked == 1 }, { _ = try await $0.command(.lease(acquire), wait: .seconds(60)) }, client)
            #expect(error == RequestEngine.cancelledError)
            #expect(returned == [.release(key: "k", token: 3)])
            client.close()
            node.stop()
        }
    }

    @Test func aCommandUnderWayStillGetsItsAnswerButNotForLong() throws {
        try onLoop { loop in
            let node = try FakeNode(loop)
            var held: (UInt32, FakeNode.Connection)?
            node.onRequest = { _, channel, connection in held = (channel, connection) }
            let client = client(loop, node)
            let delete = StateCommand.queue(.delete(id: 1, lease: 2))
            let started = loop.now
            let error = await cancelled(
                loop, when: { held != nil }, { _ = try await $0.command(delete) }, client)
            #expect(error == RequestEngine.cancelledError)
            #expect(loop.now - started >= RequestEngine.cancellationTimeout)
            #expect(loop.now - started < .seconds(60), "the client's own time-out is not waited for")

            held = nil
            let answered = await cancelled(
                loop,
                when: {
                    guard let (channel, connection) = held else { return false }
                    // On its way when the task is cancelled.
                    connection.succeed(channel, StateResult.queue(.done).encoded)
                    return true
                }, { _ = try await $0.command(delete) }, client)
            #expect(answered == nil)
            client.close()
            node.stop()
        }
    }
}

/// An actor on the loop, as programs outside the package use a client.
private actor ActorOnLoop {
    private let executor: LoopSerialExecutor
    private let box: Transfer<(EventLoop, ClusterClient)>
    nonisolated var unownedExecutor: UnownedSerialExecutor { executor.asUnownedSerialExecutor() }

    init(_ box: Transfer<(EventLoop, ClusterClient)>) {
        self.box = box
        executor = box.value.0.serialExecutor
    }

    func ask() async throws {
        let (loop, client) = box.value
        let _: JSONValue = try await client.answer { done in
            #expect(loop.isOnLoop)
            return client.query(.status, then: done)
        }
        #expect(loop.isOnLoop)
    }
}

@Suite struct IsolationTests {
    @Test func anActorsRequestsStayOnTheLoop() throws {
        try onLoop { loop in
            let node = try FakeNode(loop)
            node.onRequest = { _, channel, connection in connection.succeed(channel, JSONValue.null.utf8) }
            let client = ClusterClient(
                loop: loop, endpoints: [node.address], key: nil, origin: "a test", timeout: .seconds(20))
            let asker = ActorOnLoop(Transfer((loop, client)))
            // A detached task prefers no executor, so only the actor keeps the request on the loop.
            try await Task.detached { try await asker.ask() }.value
            client.close()
            node.stop()
        }
    }
}
