// The permission `read` shows every scatter job, but a job's standard error is only for those who may read its results. So
// the documents that hold it depend on their viewer.
import Model
import Protocol
import ScatterJobs
import Scheduling
import Wire

extension Query {
    /// Whether clients that may make this query can get different answers from the state.
    public var dependsOnViewer: Bool {
        switch self {
        case .gather, .gathers, .selectedGathers, .leaf, .attemptHistory, .problems: true
        default: false
        }
    }
}

extension NodeCore {
    /// - Parameter owner: the job's owner; nil if the job is unknown. Its id alone would not do, because somebody else may
    ///   take that once the job is deleted.
    public func showsStandardError(ofJob id: String, owner: String?, to viewer: Authority) -> Bool {
        viewer == .console ? options.isConsolePrivate : AccessTable.mayReadResults(viewer, id, owner: owner, state)
    }

    public func showsStandardError(ofJob id: String, to viewer: Authority) -> Bool {
        showsStandardError(ofJob: id, owner: state.owner(ofJob: id), to: viewer)
    }

    /// Whether a viewer may read the stored logs of a pod that ``PodSpec/mayPrintResults``.
    public func showsPrintedResults(to viewer: Authority) -> Bool {
        if viewer == .console { return options.isConsolePrivate }
        return AccessTable.claims(of: viewer, state)?.contains { $0.covers(.pods) } ?? false
    }
}

extension PodSpec {
    /// Whether the pod can read scatter jobs. `coterie scatter` prints their results and standard error into its log.
    public var mayPrintResults: Bool {
        claims.contains { if case .gather = $0 { true } else { $0.covers(.jobs) } }
    }
}

extension GatherRecord {
    var withoutStandardError: GatherRecord {
        var record: GatherRecord = self
        for at in progress.failures.indices { record.progress.failures[at].standardError = "" }
        return record
    }
}
