// Carries out what the core decides about this node's connections.
import EventLoop
import Membership
import Model
import NodeCore
import Transport

extension LinkTest {
    /// Begins each test connection, so that the other node does not count it as a failed handshake.
    static let greeting: [UInt8] = Array("coterie-probe\n".utf8)
}

extension Agent {
    func run(_ test: LinkTest) {
        let report: (LinkTest.Outcome) -> Void = { [weak self] in self?.input(.linkTested(test, $0)) }
        ByteStream.connect(
            loop: loop, toNode: test.address, inSmallSegments: test.hasSmallSegments, timeout: test.timeout
        ) { [loop] result in
            let stream: ByteStream
            do throws(UVError) { stream = try result.get() } catch {
                return report(error.lacksDescriptors ? .notTried : .notConnected)
            }
            stream.sendFullSegment(LinkTest.greeting, loop: loop, timeout: test.timeout) {
                report($0 ? .delivered : .stalled)
            }
        }
    }

    /// Ends the watches and job streams that would wait in silence while this node cannot follow the log.
    /// - Parameter why: nil when it can again.
    func turnClientsAway(_ why: CoterieError?) {
        watches.refusal = why
        scatter.refusal = why
        broker.relaysEnd = why == nil ? .distantFuture : min(broker.relaysEnd, loop.now + options.silentNodeGrace)
        guard why != nil else { return }
        scatter.earlyStreams.resume { _ in true }
        scatter.content?.closeJobStreams()
    }

    /// Whether the node may never learn that its pods have moved. A replaced root there would keep its leaves for ever.
    func isLost(nodeAt address: SocketAddress) -> Bool {
        core.downNodes[address] != nil
            || core.membership.members.contains { $0.address == address && core.isUnreached($0.id) }
    }

    func useSmallSegments(_ areNeeded: Bool) {
        SmallSegments.areUsed = areNeeded
        guard areNeeded else { return log(.info, "all links carry large packets again") }
        log(.warning, "a link drops large packets, so connections to other nodes now use small segments")
        peers.closeStreamsWithFullSegments()
    }
}
