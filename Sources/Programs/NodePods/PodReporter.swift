// Adds to the reports of ``PodMachine`` what only a real node knows, such as the last log line of a crashed container.
// All reports of one turn of the event loop go into one log command, with the newest status of each pod.
import EventLoop
import Model
import NodeCore
import NodeFiles
import PodCore
import Pods
import Scheduling

final class PodReporter {
    private struct Findings {
        /// Why the pod's image may be outdated. Shown as the status message if there is no other message.
        var warning: String?
        /// The log sidecar that has reported a loss. Unlike other notices, that cannot be withdrawn.
        var losingSidecar: String?
        var notices: ContainerNotices = ContainerNotices()
    }

    private let loop: EventLoop
    private var findings: [RunKey: Findings] = [:]
    private var unsent: [PodReport?] = []
    /// Where the newest report of each run is in `unsent`.
    private var places: [RunKey: Int] = [:]
    weak var runtime: PodRuntime?
    var onReports: (([PodReport]) -> Void)?

    init(loop: EventLoop) { self.loop = loop }

    var hasUnsent: Bool { !unsent.isEmpty }

    var runsWithNotices: [RunKey] {
        findings.filter { !$0.value.notices.isEmpty && runtime?.isGone(key: $0.key.text) == false }.map(\.key)
    }

    func forget(_ key: RunKey) { findings[key] = nil }

    func noteOutdatedImage(of key: RunKey, _ warning: String) { findings[key, default: Findings()].warning = warning }

    /// Records a container's notice. Returns whether the pod's report changes.
    func note(_ kind: ContainerNotice.Kind, of key: RunKey, _ record: PodRecord?, container: String, text: String)
        -> Bool
    {
        if kind == .lostLines {
            guard findings[key]?.losingSidecar == nil,
                record?.spec.allContainers.contains(where: { $0.name == container }) == true
            else { return false }
            findings[key, default: Findings()].losingSidecar = container
            return true
        }
        findings[key, default: Findings()].notices.reported.note(
            kind, of: container, text: text, now: wallClockMilliseconds())
        return updateNotices(key, record)
    }

    /// Returns whether the pod's notices have changed.
    @discardableResult
    func updateNotices(_ key: RunKey, _ record: PodRecord?) -> Bool {
        guard let status = runtime?.status(key: key.text) else { return false }
        let before: [ContainerNotice] = findings[key]?.notices.all ?? []
        // Do not quote the logs of a scatter job: not everybody who may read the status of its pods may read its logs.
        let isOfGather: Bool = if case .gather = record?.owner { true } else { record?.spec.mayPrintResults ?? false }
        let logs: String? = isOfGather ? nil : runtime?.logsDirectory(key: key.text)
        findings[key, default: Findings()].notices.update(status, now: wallClockMilliseconds()) { container, exit in
            logs.flatMap { ContainerNotices.lastLine(in: "\($0)/\(container).log", of: exit) }
        }
        return findings[key]?.notices.all != before
    }

    func send(_ report: PodReport, of key: RunKey, record: PodRecord?) {
        updateNotices(key, record)
        var report: PodReport = report
        if let found = findings[key] { add(found, to: &report.status, record?.spec) }
        if unsent.isEmpty { loop.beforeWaiting { [weak self] in self?.flush() } }
        if let earlier = places.updateValue(unsent.count, forKey: key) { unsent[earlier] = nil }
        unsent.append(report)
    }

    private func add(_ found: Findings, to status: inout PodStatus, _ spec: PodSpec?) {
        if status.message.isEmpty, let warning = found.warning {
            status.message = warning
            status.recordedFindings.hasOutdatedImage = true
        }
        if let spec {
            let losses: [String] = SidecarLoss.messages(
                status, spec: spec, pod: spec.name, reported: found.losingSidecar)
            status.message = ([status.message] + losses).filter { !$0.isEmpty }.joined(separator: "; ")
            status.add(SidecarLoss.unsentLogs(status, spec: spec))
        }
        status.add(found.notices.all)
    }

    private func flush() {
        let reports: [PodReport] = unsent.compactMap { $0 }
        (unsent, places) = ([], [:])
        onReports?(reports)
    }
}
