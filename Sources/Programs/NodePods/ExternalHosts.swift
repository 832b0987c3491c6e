// Resolves the host names of ExternalName Services, and repeats that regularly because their addresses may change.
import Client
import EventLoop
import Model
import Pods

final class ExternalHosts {
    private static let interval = TimeSpan.seconds(10)

    private let loop: EventLoop
    private let file: String
    private let timer: LoopTimer
    private var hosts: Set<String> = []
    /// The host names that are still to be resolved in this round. A lookup blocks a thread, so only one runs at a
    /// time.
    private var waiting: [String] = []
    private var isLookingUp = false
    private var failing: Set<String> = []
    /// The last address that was found for each host.
    private(set) var addresses: [String: String] = [:]

    var onChange: (() -> Void)?
    /// Called with the reason when a host can no longer be found.
    var onFailure: ((String) -> Void)?

    /// The addresses are saved in `file`, so that running pods can still resolve these Services while a restarted agent
    /// looks the hosts up again.
    init(loop: EventLoop, file: String) {
        self.file = file
        self.loop = loop
        timer = LoopTimer(loop: loop)
        for line in (textFile(file) ?? "").split(separator: "\n") {
            let words = line.split(separator: " ").map(String.init)
            if words.count == 2 { addresses[words[0]] = words[1] }
        }
    }

    func follow(_ wanted: Set<String>) {
        guard wanted != hosts else { return }
        waiting = waiting.filter(wanted.contains) + wanted.subtracting(hosts).sorted()
        hosts = wanted
        addresses = addresses.filter { wanted.contains($0.key) }
        failing.formIntersection(wanted)
        lookUpNext()
    }

    private func lookUpNext() {
        guard !hosts.isEmpty else { return timer.stop() }
        guard !isLookingUp else { return }
        guard let host = waiting.popLast() else {
            guard !timer.isActive else { return }
            return timer.start(after: ExternalHosts.interval) { [weak self] in
                guard let self else { return }
                waiting = hosts.sorted()
                lookUpNext()
            }
        }
        isLookingUp = true
        loop.blocking {
            Result { try resolveAddress(host + ":1", for: "externalName").hostText }
        } then: { [weak self] result in
            guard let self else { return }
            isLookingUp = false
            if hosts.contains(host) { note(result, of: host) }
            lookUpNext()
        }
    }

    private func note(_ result: Result<String, any Error>, of host: String) {
        switch result {
        case .success(let address):
            failing.remove(host)
            guard addresses.updateValue(address, forKey: host) != address else { return }
            replaceFile(file, addresses.map { "\($0) \($1)\n" }.sorted().joined())
            onChange?()
        case .failure(let error): if failing.insert(host).inserted { onFailure?("\(error)") }
        }
    }
}
