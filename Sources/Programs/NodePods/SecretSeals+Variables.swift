// Seals the values of scatter jobs' variables (`--env`) before they enter the Raft log, and opens them for a job's followers.
import Model
import Protocol
import ScatterJobs
import Wire

extension SecretSeals {
    /// Precedes each value, so that a client with only the permission `jobs` cannot produce the sealed form of a Secret.
    private static let variablePrefix: [UInt8] = Array("\0variable\0".utf8)

    /// The same request, with the variables of a new job or a retry sealed.
    /// - Parameter level: the feature level that clients can use.
    package func sealingVariables(
        _ request: ClientRequest, level: @autoclosure () -> Int, among jobs: ScatterJobMachine
    )
        throws(CoterieError) -> ClientRequest
    {
        guard case .command(var command) = request, case .scatter(var scatter) = command.command else { return request }
        switch scatter.action {
        case .create(var job):
            let sealed: [String: String] = try sealing(job.spec.environment, level: level())
            job.plainPeers = sealed.hasSealedValues ? jobs.plainPeers(of: job, sealed: sealed) : []
            job.spec.environment = sealed
            scatter.action = .create(job)
        case .retry(var retry):
            if let why = retry.changes.violation { throw CoterieError(.badInput, why) }
            // A job from before sealing would take the sealed form of its own value for a change.
            if let job = jobs[scatter.id], job.key == scatter.key, job.run == retry.run {
                retry.changes.environment = retry.changes.environment.filter {
                    job.spec.environment[$0.key] != $0.value
                }
            }
            retry.changes.environment = try sealing(retry.changes.environment, level: level())
            scatter.action = .retry(retry)
        default: return request
        }
        command.command = .scatter(scatter)
        return .command(command)
    }

    private func sealing(_ variables: [String: String], level: Int) throws(CoterieError) -> [String: String] {
        // A node would open such a value for its sender, whoever had sealed it.
        guard !variables.hasSealedValues else { throw CoterieError(.badInput, "a variable holds a zero byte") }
        guard level >= FeatureLevel.sealedVariables else { return variables }
        var sealed: [String: String] = [:]
        for (name, value) in variables {
            try Limit.jobVariableBytes.check(value.utf8.count, in: name)
            sealed[name] = SealedVariable.text(try encrypt(SecretSeals.variablePrefix + value.utf8))
        }
        return sealed
    }

    /// The plain value of a job's variable. A value that this cluster's key has not sealed is returned unchanged.
    package func opening(variable value: String) -> String {
        guard let plain = SealedVariable.ciphertext(of: value).flatMap(decrypt),
            plain.starts(with: SecretSeals.variablePrefix)
        else { return value }
        return String(decoding: plain.dropFirst(SecretSeals.variablePrefix.count), as: UTF8.self)
    }
}
