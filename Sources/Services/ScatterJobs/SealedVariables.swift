// The stored form of a job's variables (`--env`) from ``FeatureLevel/sealedVariables`` on. The node that gets a job or a
// retry seals (encrypts) their values, and a node opens them only for those who may read the job's results. Equal values
// have equal sealed forms, so the replicated rules compare them without a key.
import Model
import Wire

public enum SealedVariable {
    /// No variable can hold a zero byte, so no plain value is taken for a sealed one.
    private static let mark: String = "\0sealed:"

    public static func text(_ ciphertext: [UInt8]) -> String { mark + Base64.encode(ciphertext) }

    public static func isSealed(_ value: String) -> Bool { value.utf8.starts(with: mark.utf8) }

    /// Nil if the value is not sealed.
    public static func ciphertext(of value: String) -> [UInt8]? {
        isSealed(value) ? Base64.decode(value.dropFirst(mark.count)) : nil
    }
}

extension [String: String] {
    public var hasSealedValues: Bool { values.contains(where: SealedVariable.isSealed) }
    var hasPlainValues: Bool { !values.allSatisfy(SealedVariable.isSealed) }
}

extension ScatterJob {
    /// Why a follower's copy of the job cannot run: its node could not open a variable, as after a restore with another key.
    public var unopenedVariableError: CoterieError? {
        spec.environment.filter { SealedVariable.isSealed($0.value) }.keys.min().map {
            CoterieError(
                .failed, "the variable \($0) was sealed with the key of another cluster",
                hint: "give it again: coterie gather retry \(id) --env \($0)=VALUE")
        }
    }
}

extension ScatterJobMachine {
    /// The keys of the owner's cached jobs from before sealing that have the variables of this new job.
    /// - Parameters:
    ///   - job: has the plain values.
    ///   - sealed: their sealed forms.
    public func plainPeers(of job: ScatterJob, sealed: [String: String]) -> [UInt64] {
        guard job.spec.cache else { return [] }
        return table.recipes.family(of: job).filter(\.hasPlainVariables).map(\.key).filter { key in
            guard let own = self.job(withKey: key)?.spec.environment, own.count == sealed.count else { return false }
            return own.allSatisfy { $0.value == job.spec.environment[$0.key] || $0.value == sealed[$0.key] }
        }
    }

    /// Gives a new job's ``ScatterJob/plainPeers`` its sealed values, so that it can reuse their results.
    mutating func sealPlainPeers(of definition: ScatterJob) {
        let sealed: [String: String] = definition.spec.environment
        for key in definition.plainPeers {
            // A retry may have changed the peer since the node compared it. The new values are then sealed.
            guard let peer = job(withKey: key), peer.spec.environment.count == sealed.count,
                peer.spec.environment.allSatisfy({ !SealedVariable.isSealed($0.value) || $0.value == sealed[$0.key] })
            else { continue }
            _ = change(peer.id) {
                $0.spec.environment = sealed
                return .done
            }
        }
    }
}
