// Seals (encrypts) Secrets before they enter the Raft log, and opens (decrypts) them when their pod starts. So
// journals, snapshots and saved files contain no Secret in clear text. ConfigMaps stay as they are.
import Model
import Protocol
import ScatterJobs
import Scheduling
import Security
import Wire

package final class SecretSeals {
    private var box: SecretBox

    package init(_ keyring: Keyring) throws(CoterieError) {
        do { box = try keyring.secretBox() } catch {
            throw CoterieError(.failed, "Secrets cannot be sealed: \(error)")
        }
    }

    /// Switches to this keyring's key for Secrets. That key changes only on a node that has just joined, and has then
    /// learned it from the cluster.
    package func use(_ keyring: Keyring) throws(SecurityError) { box = try keyring.secretBox() }

    /// The same request with all Secrets sealed.
    package func sealing(_ request: ClientRequest) throws(CoterieError) -> ClientRequest {
        guard case .command(var command) = request else { return request }
        if case .scatter(var scatter) = command.command, case .create(var job) = scatter.action {
            if let pod = job.rootPod { job.rootPod = try changing(pod, text: seal, bytes: seal) }
            if let pod = job.leafPod { job.leafPod = try changing(pod, text: seal, bytes: seal) }
            scatter.action = .create(job)
            command.command = .scatter(scatter)
            return .command(command)
        }
        guard case .scheduling(let scheduling) = command.command else { return request }
        switch scheduling {
        case .createPods(let pods, let owner):
            command.command = .scheduling(.createPods(try sealing(pods), owner: owner))
        case .applyPods(let pods, let owner):
            command.command = .scheduling(.applyPods(try sealing(pods), owner: owner))
        case .createGather(let definition, let pods):
            command.command = .scheduling(.createGather(definition, pods: try sealing(pods)))
        case .workload(.apply(var definition)):
            definition.template = try changing(definition.template, text: seal, bytes: seal)
            command.command = .scheduling(.workload(.apply(definition)))
        case .applyConfig(var object, let seconds) where object.reference.kind == .secret:
            for (key, value) in object.data { object.data[key] = try seal(value) }
            command.command = .scheduling(.applyConfig(object, seconds: seconds))
        default: return request
        }
        return .command(command)
    }

    private func sealing(_ pods: [PodSpec]) throws(CoterieError) -> [PodSpec] {
        var sealed: [PodSpec] = []
        for pod in pods { sealed.append(try changing(pod, text: seal, bytes: seal)) }
        return sealed
    }

    /// Returns the pod with its Secrets decrypted.
    func opening(_ pod: PodSpec) throws(CoterieError) -> PodSpec { try changing(pod, text: open, bytes: open) }

    // Encrypts a value, unless it is encrypted already because the client copied it from a Secret of the cluster.

    private func seal(_ text: String) throws(CoterieError) -> String {
        if let ciphertext = SealedSecret.ciphertext(ofText: text), box.open(ciphertext) != nil { return text }
        try Limit.secretVariableBytes.check(text.utf8.count)
        return SealedSecret.text(try encrypt(Array(text.utf8)))
    }

    private func seal(_ bytes: [UInt8]) throws(CoterieError) -> [UInt8] {
        if let ciphertext = SealedSecret.ciphertext(ofFile: bytes), box.open(ciphertext) != nil { return bytes }
        return SealedSecret.file(try encrypt(bytes))
    }

    func decrypt(_ ciphertext: [UInt8]) -> [UInt8]? { box.open(ciphertext) }

    func encrypt(_ plain: [UInt8]) throws(CoterieError) -> [UInt8] {
        do { return try box.seal(plain) } catch { throw CoterieError(.failed, "a Secret cannot be sealed: \(error)") }
    }

    // Decrypts a value. Earlier builds stored values unencrypted, and those are returned unchanged.

    private func open(_ text: String) throws(CoterieError) -> String {
        guard let ciphertext = SealedSecret.ciphertext(ofText: text) else { return text }
        guard let plain = box.open(ciphertext) else { throw SecretSeals.otherKey }
        guard !plain.contains(0), let text = String(validating: plain, as: UTF8.self) else {
            throw CoterieError(
                .failed, "a Secret of this pod is not text, and cannot be a variable", hint: "mount it as a file")
        }
        return text
    }

    package func open(_ bytes: [UInt8]) throws(CoterieError) -> [UInt8] {
        guard let ciphertext = SealedSecret.ciphertext(ofFile: bytes) else { return bytes }
        guard let plain = box.open(ciphertext) else { throw SecretSeals.otherKey }
        return plain
    }

    private static let otherKey = CoterieError(
        .failed, "a Secret of this pod was sealed with the key of another cluster", hint: "apply its manifest again")

    /// Returns the pod with `text` applied to every variable, and `bytes` to every file, that comes from a Secret.
    private func changing(
        _ pod: PodSpec, text: (String) throws(CoterieError) -> String, bytes: ([UInt8]) throws(CoterieError) -> [UInt8]
    ) throws(CoterieError) -> PodSpec {
        func change(_ container: inout ContainerSpec) throws(CoterieError) {
            for i in container.environment.indices {
                guard case .key(let key, let object, let value) = container.environment[i].value, object.kind == .secret
                else { continue }
                container.environment[i].value = .key(key, object, value: try text(value))
            }
        }
        var pod = pod
        for i in pod.containers.indices { try change(&pod.containers[i]) }
        for i in pod.initContainers.indices { try change(&pod.initContainers[i]) }
        for i in pod.volumes.indices {
            pod.volumes[i].source = try pod.volumes[i].source.changingFiles { files, origin throws(CoterieError) in
                var files = files
                for (path, content) in files where origin.object.kind == .secret { files[path] = try bytes(content) }
                return files
            }
        }
        return pod
    }
}
