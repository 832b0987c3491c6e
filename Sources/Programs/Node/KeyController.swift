// Keeps a node's keys equal to those of its cluster. Learns new keys from the key register (the list of the cluster's
// keys in the replicated state), writes them to the disk, and tells all parts of the agent.
// `Credentials/KeyRegister.swift` says when a key becomes valid and when it expires.
import Credentials
import EventLoop
import Model
import NodeCore
import NodeFiles
import Security
import Wire

final class KeyController {
    private static let retryInterval = TimeSpan.seconds(10)

    private let loop: EventLoop
    private let directory: String
    private var keys: NodeKeys
    /// The highest revision of the register that this node could not decrypt with any of its keys.
    private var unopened: UInt64 = 0
    private var isWriting = false
    private var isWritten = true
    private var writeAfter = MonotonicTime.zero

    var onChange: ((Keyring) -> Void)?
    var onLog: ((LogLevel, String) -> Void)?

    var keyring: Keyring { keys.keyring }

    init(loop: EventLoop, directory: String, keys: NodeKeys) {
        self.loop = loop
        self.directory = directory
        self.keys = keys
    }

    /// Learns new keys from the register, and writes unsaved keys to disk. Call it regularly and after each change of
    /// the register.
    func follow(_ register: KeyRegister) {
        if register.revision > max(keys.revision, unopened) { learn(register) }
        if !isWritten, !isWriting, loop.now >= writeAfter { write() }
    }

    private func learn(_ register: KeyRegister) {
        let before = keyring.keys.map(\.name)
        do throws(SecurityError) {
            guard
                let next = try keyring.following(
                    bridges: register.bridges, vault: register.vault, keys: register.clusterKeyNames,
                    issuers: register.issuingKeyNames)
            else {
                unopened = register.revision
                onLog?(
                    .error,
                    "this node has the key \(keyring.newest.name), but the cluster's keys are sealed with "
                        + "\(register.clusterKeyNames.first ?? "none"): copy that one over \(directory)/keys/cluster.key, "
                        + "and start again"
                )
                return
            }
            keys.follow(next, revision: register.revision)
        } catch {
            unopened = register.revision
            onLog?(.error, "the cluster's new keys cannot be used: \(error)")
            return
        }
        isWritten = false
        let names = keyring.keys.map(\.name)
        if names != before {
            let older = names.count > 1 ? "; still accepted: \(names.dropFirst().joined(separator: ", "))" : ""
            onLog?(.info, "the cluster's key is \(names[0])\(older)")
        }
        onChange?(keyring)
    }

    private func write() {
        isWriting = true
        isWritten = true
        let keys = keys
        let directory = directory
        loop.blocking { () -> CoterieError? in
            do throws(CoterieError) {
                try keys.write(in: directory)
                return nil
            } catch { return error }
        } then: { [weak self] error in
            guard let self else { return }
            isWriting = false
            guard let error else {
                // The keys may have changed again meanwhile.
                if !isWritten { write() }
                return
            }
            isWritten = false
            writeAfter = loop.now + KeyController.retryInterval
            onLog?(.error, "the cluster's new keys are not on the disk, and a restart may need the old ones: \(error)")
        }
    }

    /// Generates a new key, and returns the command that installs it. The key is used only after that command is
    /// committed to the Raft log.
    func replacement(_ order: JSONValue, _ register: KeyRegister, seconds: UInt64) throws(CoterieError)
        -> KeyReplacement
    {
        guard keys.revision == register.revision else {
            throw CoterieError(
                .unavailable, "this node does not have all keys of the cluster", hint: "ask another node")
        }
        guard let grace = order["graceMilliseconds"]?.intValue.flatMap({ UInt64(exactly: $0) }) else {
            throw CoterieError(.badInput, "replacement-key needs graceMilliseconds")
        }
        let subject: KeyReplacement.Subject = order["credentials"] == .bool(true) ? .credentials : .cluster
        let new: Keyring.Replacement
        do {
            new = try subject == .cluster ? keyring.replacingClusterKey() : keyring.replacingIssuer()
        } catch { throw CoterieError(.failed, "no key can be made: \(error)") }
        return KeyReplacement(
            subject, revision: register.revision, clusterKey: keyring.newest.name,
            issuingKey: keyring.issuerNames.first ?? "", name: new.name, created: seconds, graceMilliseconds: grace,
            bridge: new.bridge, vault: new.vault)
    }
}
