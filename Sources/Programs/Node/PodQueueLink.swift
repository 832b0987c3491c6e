// The node's end of the link of one client of a pod's queue ambassador: see ``QueueLinkMessage``. Its requests take the
// same path as those of a ``QueueConnection``. The client's jobs outlast the link, because the ambassador dials again.
import Model
import NodeCore
import Protocol
import Queues
import Transport
import Wire

final class PodQueueLink: QueueClient {
    private enum Request {
        case command(UInt64, QueueCommand)
        case query(UInt64, BeanstalkSession.Query)
        /// The commands without a result, and the error of one that has failed.
        case lastWords(Set<UInt64>, CoterieError?)
    }

    private weak var server: QueueServer?
    private let number: UInt64
    private let link: FrameLink
    private let pod: String
    private let flows: PodQueueFlows
    let address: String
    private var request: Request?
    private var use: ConnectionUse?
    /// What this link currently contributes to the server's statistics.
    private var counted: ConnectionUse?
    /// The bytes of all whole frames, and those of the frame that is arriving.
    private var takenBytes: Int = 0
    private var partialBytes: Int = 0
    private var isOpen: Bool = true

    var authority: Authority { .pod(pod) }

    init(server: QueueServer, number: UInt64, stream: SecureStream, pod: String, flows: PodQueueFlows) {
        self.server = server
        self.number = number
        self.pod = pod
        self.flows = flows
        link = FrameLink(stream)
        address = stream.stream.peerText
    }

    func begin() {
        link.onFrame = { [weak self] in self?.received($0) }
        link.onArrival = { [weak self] in self?.limitPartialFrame() }
        link.onClose = { [weak self] _ in self?.close() }
        link.stream.onDrain = nil
        link.start()
    }

    private func limitPartialFrame() {
        guard let server else { return }
        let bytes: Int = link.receivedBytes - takenBytes
        server.partialFrameBytes += bytes - partialBytes
        partialBytes = bytes
        if bytes > ClientServer.smallFrameBytes, server.partialFrameBytes > QueueServer.partialFrameLimit { close() }
    }

    private func received(_ frame: Frame) {
        takenBytes += Frame.headerBytes + frame.payload.count
        guard let server, let message = try? QueueLinkMessage(frame) else { return close() }
        switch message {
        case .use(let use, let counts):
            self.use = use
            server.take(counts)
        case .endWait: if case .command(let id, _)? = request { server.endWait(id) }
        case .endSession(let session, let sequence):
            server.submitLast(
                ClientCommand(session: session, sequence: sequence, firstOutstanding: sequence, command: .endSession))
            close()
        case .command, .query, .lastWords:
            // An ambassador reads each answer before it asks again.
            guard request == nil, !link.stream.isCongested else { return close() }
            guard server.knowsPermissions?(pod) == true else { return send(.again("the node is catching up")) }
            start(message, server)
        case .outcome, .again: close()
        }
        count()
    }

    private func start(_ message: QueueLinkMessage, _ server: QueueServer) {
        switch message {
        case .command(_, _, .kick(_, let count), _) where count > SteppedKick.stepJobs: close()
        case .command(let session, let sequence, let command, let wait):
            let sent: ClientCommand = ClientCommand(
                session: session, sequence: sequence, firstOutstanding: sequence, wait: wait, command: .queue(command))
            request = .command(server.submit(sent, for: self), command)
        case .query(let query): request = .query(server.read(query, for: self), query)
        case .lastWords(let session, let first, let commands)
        where !commands.isEmpty && commands.allSatisfy(PodQueueLink.returnsJob):
            let ids: [UInt64] = commands.enumerated().map { offset, command in
                let sent: ClientCommand = ClientCommand(
                    session: session, sequence: first &+ UInt64(offset), firstOutstanding: first,
                    command: .queue(command))
                return server.submitLast(sent, for: self)
            }
            request = .lastWords(Set(ids), nil)
        default: close()
        }
    }

    /// Reads of other clients wait for last words, so none of those may wait itself.
    private static func returnsJob(_ command: QueueCommand) -> Bool {
        switch command {
        case .fail, .giveBack: true
        default: false
        }
    }

    func completed(_ asked: UInt64, _ result: Result<StateResult, CoterieError>) {
        let error: CoterieError? = if case .failure(let error) = result { error } else { nil }
        switch request {
        case .command(asked, let command)?:
            let outcome: BeanstalkSession.Outcome = BeanstalkSession.Outcome(result)
            if let error, outcome == .unavailable { return answer(.again(error.message)) }
            flows.count(command, result)
            answer(.outcome(outcome))
        case .lastWords(var open, let earlier)?:
            open.remove(asked)
            let failure: CoterieError? = earlier ?? (error?.code == .notAllowed ? nil : error)
            request = .lastWords(open, failure)
            if open.isEmpty { answer(failure.map { .again($0.message) } ?? .outcome(.result(.done))) }
        default: break
        }
    }

    func readReady(_ asked: UInt64, _ error: CoterieError?) {
        guard case .query(asked, let query)? = request, let server else { return }
        answer(error.map { .again($0.message) } ?? .outcome(server.outcome(of: query, by: authority)))
    }

    private func answer(_ message: QueueLinkMessage) {
        request = nil
        count()
        send(message)
    }

    private func send(_ message: QueueLinkMessage) {
        let frame: Frame = message.frame
        link.send(kind: frame.kind, payload: frame.payload)
    }

    private func count() {
        var current: ConnectionUse? = isOpen ? use : nil
        if case .command(_, .reserve)? = request { current?.isWaiting = true }
        guard current != counted else { return }
        server?.replace(counted, by: current)
        counted = current
    }

    func close() {
        guard isOpen else { return }
        isOpen = false
        link.close()
        switch request.take() {
        case .command(let id, _)?, .query(let id, _)?: server?.abandon(id)
        case .lastWords?, nil: break
        }
        count()
        server?.partialFrameBytes -= partialBytes
        server?.closed(number)
    }
}
