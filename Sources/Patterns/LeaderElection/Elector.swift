// The elector container (`coterie elector`): takes part in an election and tells the app over HTTP who leads.
import PatternKit
import Client
import EventLoop
import Model

/// Takes part in an election on behalf of one pod.
public protocol Candidate: ElectionSource {
    /// The current error from the server that manages the lease, such as a timeout or a refusal. Nil if requests
    /// succeed.
    var blocker: CoterieError? { get }
    func start()
    /// Releases the lease if this pod holds it. `done` is called when the release is confirmed, or after a short
    /// timeout.
    func stop(_ done: @escaping () -> Void)
}

/// A ``Candidate`` and the ``ElectorEndpoint`` that tells the app about it.
public final class Elector: SuppliedContainer, ProgressSource {
    private let candidate: any Candidate
    private let endpoint: ElectorEndpoint
    private var application: (watch: ApplicationWatch, campaign: ElectionCampaign)?
    private var exitCode: Int32 = 0
    public var onExit: ((Int32) -> Void)?
    public var activeNotices: ActiveNotices { candidate.blocker.map { [.cannotCampaign: $0.message] } ?? [:] }

    public init(
        loop: EventLoop, options: ElectorOptions, candidate: any Candidate,
        report: @escaping Report = reportToStandardError
    ) {
        self.candidate = candidate
        endpoint = ElectorEndpoint(loop: loop, options: options, source: candidate, report: report)
    }

    /// An elector whose lease the Coterie cluster keeps. With `ownPod`, it leads only while the pod's application runs.
    public convenience init(
        loop: EventLoop, options: ElectorOptions, service: any LeaseService, identity: ProgramIdentity = .current,
        ownPod: OwnPodQuery? = nil, report: @escaping Report = reportToStandardError
    ) {
        var system = SystemRandomNumberGenerator()
        let campaign = ElectionCampaign(
            loop: loop, service: service, name: options.election, identity: identity, ttl: options.ttl,
            seed: system.next(), report: report)
        self.init(loop: loop, options: options, candidate: campaign, report: report)
        application = ownPod.map { (ApplicationWatch(loop: loop, ttl: options.ttl, query: $0), campaign) }
        campaign.onRefused = { [weak self] error in
            report("elector: \(error)")
            self?.exitCode = error.exitCode.rawValue
            self?.stop {}
        }
    }

    public func start() throws(CoterieError) {
        try endpoint.start()
        candidate.start()
        guard let (watch, campaign) = application else { return }
        let name = environmentVariable("COTERIE_CONTAINER")
        watch.start { [endpoint] in campaign.follow(ApplicationState($0, elector: name, wasAsked: endpoint.wasAsked)) }
    }

    /// Releases the lease if we hold it, then closes the endpoint.
    public func stop(_ done: @escaping () -> Void) {
        application?.watch.stop()
        candidate.stop { [self] in
            endpoint.stop()
            onExit?(exitCode)
            done()
        }
    }
}
