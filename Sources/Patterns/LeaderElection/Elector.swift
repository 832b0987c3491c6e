// The elector container (`coterie elector`): takes part in an election and tells the app over HTTP who leads.
import PatternKit
import Client
import EventLoop
import Model

/// Takes part in an election on behalf of one pod.
public protocol Candidate: ElectionSource {
    func start()
    /// Releases the lease if this pod holds it. `done` is called when that is known, or soon after.
    func stop(_ done: @escaping () -> Void)
}

/// A ``Candidate`` and the ``ElectorEndpoint`` that tells the app about it.
public final class Elector {
    private let candidate: any Candidate
    private let endpoint: ElectorEndpoint

    public init(
        loop: EventLoop, options: ElectorOptions, candidate: any Candidate,
        report: @escaping Report = reportToStandardError
    ) {
        self.candidate = candidate
        endpoint = ElectorEndpoint(loop: loop, options: options, source: candidate, report: report)
    }

    /// An elector whose lease the Coterie cluster keeps.
    public convenience init(
        loop: EventLoop, options: ElectorOptions, service: any LeaseService, identity: ProgramIdentity = .current,
        report: @escaping Report = reportToStandardError
    ) {
        var system = SystemRandomNumberGenerator()
        let campaign = ElectionCampaign(
            loop: loop, service: service, name: options.election, identity: identity, ttl: options.ttl,
            seed: system.next(), report: report)
        self.init(loop: loop, options: options, candidate: campaign, report: report)
    }

    public func start() throws(CoterieError) {
        try endpoint.start()
        candidate.start()
    }

    /// Releases the lease if we hold it, then closes the endpoint.
    public func stop(_ done: @escaping () -> Void) {
        candidate.stop { [self] in
            endpoint.stop()
            done()
        }
    }
}
