import Model
import NodeCore

/// Unless a test's facts say otherwise, all pods and jobs exist, and none runs under an account.
extension AccessFacts {
    func account(of credential: CredentialID) -> String? { nil }
    func hasPod(named name: String) -> Bool { true }
    func hasJob(_ id: String, key: UInt64) -> Bool { true }
    func sharedDirectory(ofPod name: String) -> SharedDirectory? { nil }
    func sharedDirectory(ofJob id: String) -> SharedDirectory? { nil }
    var hasLoginEnvironment: Bool { false }
    var hasPlainJobs: Bool { false }
}
