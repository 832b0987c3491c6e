// `coterie up --lost`: recovers a cluster through ssh after a majority of its voters was lost for good. The survivor with
// the longest log becomes the only voter, and the others are reset. `up` then starts them, and they join as new nodes.
// The survivor is changed last, so that the command can be repeated after an interruption.
import CommandKit
import EventLoop
import Model

struct HostsRecovery {
    private let survey: HostsSurvey
    private let loop: EventLoop

    /// Returns this machine's record without the lost hosts.
    static func recover(_ record: HostsRecord, named: [SSHHost], lost: [SSHHost], loop: EventLoop)
        async throws(CoterieError) -> HostsRecord
    {
        let survey: HostsSurvey = HostsSurvey(record, loop: loop)
        do {
            try await survey.find(named: named, creates: false, adopts: false)
            try await HostsRecovery(survey: survey, loop: loop).recover(lost: lost)
        } catch {
            survey.hosts.tellFailures()
            await survey.close()
            throw error
        }
        await survey.close()
        return survey.record
    }

    private func recover(lost names: [SSHHost]) async throws(CoterieError) {
        var steps: HostsSurvey.Steps = survey.steps(try survey.plan.recovery(lost: names))
        while steps.hosts(.recover).isEmpty {
            try await carryOut(steps.filter { $0.action != .leave })
            steps = survey.steps(try survey.plan.recovery(lost: names))
        }
        for best in steps.hosts(.recover) {
            writeWarning(
                "recovering from \(best.name), whose log ends at entry \(best.logEnd?.lastIndex ?? 0). What only "
                    + "\(names.map(\.destination).joined(separator: ", ")) had is lost: later changes to queues, jobs and "
                    + "credentials, results without another copy, and volumes. Jobs may run again, and all locks are freed"
            )
        }
        survey.cluster.remove(steps.hosts(.forget).compactMap { $0.entry?.id })
        let survivors: [ClusterHost] = steps.hosts(.recover, .reset, .leave).sound.filter {
            survey.isOurs($0) && $0.entry?.isRemoved != true
        }
        await survivors.each(on: loop) { [survey] host throws(CoterieError) in
            try await host.link.ask(Request.StoreList(list: survey.list))
        }
        try requireSound(survivors)
        await survey.carryOut(steps.filter { $0.action == .forget })
        try survey.saveRecord(of: survivors)
        try await carryOut(steps.filter { $0.action == .reset })
        try await carryOut(steps.filter { $0.action == .recover })
    }

    private func carryOut(_ steps: HostsSurvey.Steps) async throws(CoterieError) {
        await survey.carryOut(steps)
        try requireSound(steps.map(\.host))
    }

    private func requireSound(_ hosts: [ClusterHost]) throws(CoterieError) {
        guard hosts.sound.count < hosts.count else { return }
        throw CoterieError(.failed, "the recovery is not finished", hint: "correct that, and run this command again")
    }
}
