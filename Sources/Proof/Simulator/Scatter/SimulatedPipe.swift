// One direction of a stream between two programs of a scatter job. Messages arrive in order, and wait while the network is
// split or the receiver's machine is paused.
import Model

final class SimulatedPipe<Message> {
    let from: Int
    let to: Int
    /// Gets each message, and nil at the end of the stream. The receiver closes its end by setting this handler to nil.
    var onMessage: ((World, Message?) throws -> Void)?
    /// Called when the messages that arrived together have been passed on.
    var onTurnEnd: ((World) throws -> Void)?
    fileprivate var underWay: [Message?] = []

    init(from: Int, to: Int) {
        self.from = from
        self.to = to
    }

    /// Drops the messages in transit, as if the sender had died before it wrote them out.
    func loseUnwritten() { underWay = [] }
}

extension World {
    private static let pollPause: TimeSpan = .milliseconds(20)

    /// - Parameter message: the message to send; nil ends the stream.
    func write<Message>(_ message: Message?, to pipe: SimulatedPipe<Message>) {
        guard pipe.onMessage != nil else { return }
        pipe.underWay.append(message)
        guard pipe.underWay.count == 1 else { return }
        let isSlow: Bool = pipe.from != pipe.to && traffic.chance(0.1)
        deliver(pipe, after: isSlow ? latency(1_000..<(isCalm ? 10_000 : 100_000)) : latency(40..<400))
    }

    private func deliver<Message>(_ pipe: SimulatedPipe<Message>, after delay: TimeSpan) {
        onMachine(pipe.to, after: delay) { world in
            guard pipe.onMessage != nil else { return }
            guard world.carriesData(pipe.from, pipe.to) else {
                return world.deliver(pipe, after: World.pollPause)
            }
            let messages: [Message?] = pipe.underWay
            pipe.underWay = []
            for message in messages { try pipe.onMessage?(world, message) }
            try pipe.onTurnEnd?(world)
        }
    }

    /// Runs an action on a machine after a delay. If the machine is paused at that time, the action is postponed.
    func onMachine(_ i: Int, after delay: TimeSpan, _ action: @escaping (World) throws -> Void) {
        schedule(
            after: delay,
            .later { [weak self] in
                guard let self else { return }
                guard hosts[i].pausedUntil <= now else { return onMachine(i, after: World.pollPause, action) }
                try action(self)
            })
    }
}
