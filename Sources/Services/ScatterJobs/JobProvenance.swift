// What a job's record keeps so that the last stage of a pipeline can report on all of them: the warnings about the job's
// result, those of the earlier stages, and the labels of failed shards. A *label* is a shard's row, file or argument. It is
// input, so only clients that may read the job's results get it, and the job's public document has no label.
import Model
import Scheduling
import Wire

/// A warning about the result of a stage.
public struct StageWarning: TaggedRecord, Sendable {
    var text: String = ""
    /// The text with what only readers of the results may see, such as a shard's label; empty if there is nothing more.
    private var labelled: String = ""
    /// Whether a retry, which runs the merge again, makes the warning obsolete.
    var isAboutMerge: Bool = false
    /// For a warning of an earlier stage: the key of the direct source through which it came.
    var source: UInt64 = 0

    public init(_ text: String, labelled: String = "", isAboutMerge: Bool = false) {
        self.text = text
        self.labelled = labelled == text ? "" : labelled
        self.isAboutMerge = isAboutMerge
    }

    /// - Parameter text: makes the warning from the shard's name.
    public init(about shard: ShardLabel, _ text: (String) -> String) {
        self.init(text("shard \(shard.shard)"), labelled: text(shard.name))
    }

    public static var absent: StageWarning { StageWarning("") }

    public mutating func fields(_ field: inout FieldCoder) {
        field(1, &text)
        field(2, &labelled)
        field(3, &isAboutMerge)
        field(4, &source)
    }

    func text(withLabel: Bool) -> String { withLabel && !labelled.isEmpty ? labelled : text }

    /// The warning with `prefix` before it, cut to the size that a record may hold.
    func stored(prefix: String = "") -> StageWarning {
        func cut(_ text: String) -> String { (prefix + text).clipped(JobProvenance.textBytes) }
        return StageWarning(cut(text), labelled: cut(text(withLabel: true)), isAboutMerge: isAboutMerge)
    }
}

public struct ShardLabel: TaggedRecord, Sendable {
    public private(set) var shard: Int
    fileprivate var label: String

    public init(_ shard: Int, _ label: String) {
        self.shard = shard
        self.label = label
    }

    public static var absent: ShardLabel { ShardLabel(0, "") }

    public mutating func fields(_ field: inout FieldCoder) {
        field(1, &shard)
        field(2, &label)
    }

    /// The shard as messages name it, such as `shard 2 (b.jpg)`.
    public var name: String { label.isEmpty ? "shard \(shard)" : "shard \(shard) (\(label))" }
}

/// What a job's root or client has noticed about the job's own result.
public struct JobNotes: TaggedRecord, Sendable {
    /// The number of failed shards whose labels are kept: those with the lowest numbers, which messages name.
    public static let labelLimit: Int = 10

    public var warnings: [StageWarning] = []
    public var labels: [ShardLabel] = []

    public init() {}
    public static var absent: JobNotes { JobNotes() }

    public mutating func fields(_ field: inout FieldCoder) {
        field(1, &warnings)
        field(2, &labels)
    }

    mutating func add(_ new: JobNotes) {
        for warning in new.warnings.map({ $0.stored() })
        where warnings.count < JobChain.warningLimit && !warnings.contains(warning) { warnings.append(warning) }
        for named in new.labels.prefix(JobNotes.labelLimit) where !labels.contains(where: { $0.shard == named.shard }) {
            labels.append(ShardLabel(named.shard, named.label.clipped(Limits.nameBytes)))
        }
        labels = Array(labels.sorted { $0.shard < $1.shard }.prefix(JobNotes.labelLimit))
    }
}

/// Only jobs that were created from ``FeatureLevel/provenance`` on have a provenance, and only they follow the rules of
/// that level that concern it.
public struct JobProvenance: TaggedRecord, Sendable {
    static let textBytes: Int = 600

    /// Milliseconds since 1970 on the leader's clock; 0 if the leader did not know the time.
    var submittedAt: UInt64 = 0
    var notes: JobNotes = .absent
    /// The warnings of the earlier stages. They are copied when the job starts, because those stages may be deleted.
    var inherited: [StageWarning] = []
    /// If the job has failed because of a shard of an earlier stage: the job's error, with that shard's label.
    var labelledError: String = ""

    public static var absent: JobProvenance { JobProvenance() }

    public mutating func fields(_ field: inout FieldCoder) {
        field(1, &submittedAt)
        field(2, &notes)
        field(3, &inherited)
        field(4, &labelledError)
    }
}

extension ScatterJob {
    /// When the job was submitted, in RFC 3339. Nil for a job from before ``FeatureLevel/provenance``.
    public var submittedAt: String? {
        provenance.flatMap { $0.submittedAt > 0 ? LogTime.seconds(milliseconds: $0.submittedAt) : nil }
    }

    /// For a job that was given files of its client: when it was submitted, in milliseconds since 1970.
    public var filesGivenAt: UInt64? {
        guard spec.shardsAreFiles && chain.input == nil || !files.isEmpty else { return nil }
        return provenance.flatMap { $0.submittedAt > 0 ? $0.submittedAt : nil }
    }

    /// The label of one of the first failed shards; otherwise empty.
    public func label(ofFailed shard: Int) -> String {
        provenance?.notes.labels.first { $0.shard == shard }?.label ?? ""
    }

    /// A failure in one line, such as `shard 2 (b.jpg): exit code 65`.
    public func text(of failure: GatherFailure) -> String {
        failure.shard.map { "\(ShardLabel($0, label(ofFailed: $0)).name): \(failure.error)" } ?? failure.error
    }

    /// The warnings of the earlier stages, each once, and those from reading their results.
    public func sourceWarnings(withLabels: Bool = true) -> [String] {
        guard let provenance else { return chain.warnings }
        var seen: Set<String> = []
        return provenance.inherited.map { $0.text(withLabel: withLabels) }.filter { seen.insert($0).inserted }
            + chain.notes
    }

    /// Adds the labels that this copy of the record has to the job's public document.
    public func addingLabels(to document: JSONValue) -> JSONValue {
        guard provenance != nil, state.isTerminal, document["state"] == .string(state.rawValue),
            document["run"] == JSONValue(run + 1)
        else { return document }
        func labelled(_ failure: JSONValue) -> JSONValue {
            guard let shard = failure["shard"]?.intValue else {
                return end.failure.map { failure.replacing("error", by: .string($0.error)) } ?? failure
            }
            let label: String = label(ofFailed: Int(clamping: shard))
            return label.isEmpty ? failure : failure.adding("input", .string(label))
        }
        return document.replacing("sourceWarnings", by: .strings(sourceWarnings()))
            .replacing("failures", by: .array((document["failures"]?.arrayValue ?? []).map(labelled)))
    }

    /// What a retry has changed about how the shards run.
    func changedParts(since earlier: ScatterJob) -> [String] {
        [
            files.map(\.digest) != earlier.files.map(\.digest) ? "files" : nil,
            spec.leaf != earlier.spec.leaf ? "leaf" : nil, spec.setup != earlier.spec.setup ? "setup" : nil,
            spec.environment != earlier.spec.environment ? "variables" : nil,
            leafPod?.loginMark != earlier.leafPod?.loginMark ? "login" : nil,
        ].compactMap { $0 }
    }

    /// The warning if a retry has changed how the shards run, although some keep their results from before.
    public func mixedResultsWarning(since earlier: ScatterJob) -> String? {
        let changed: [String] = changedParts(since: earlier)
        guard !changed.isEmpty, !earlier.done.isEmpty else { return nil }
        return "\(earlier.done.count) of \(shardCount) shards keep the results that they made with the earlier "
            + "\(changed.joined(separator: " and ")) (submit a new job to run all with these)"
    }

    mutating func take(_ notes: JobNotes) -> SchedulingResult {
        guard var changed = provenance, !state.isTerminal else { return .unchanged }
        changed.notes.add(notes)
        guard changed != provenance else { return .unchanged }
        provenance = changed
        return .done
    }

    mutating func noteRetry(of earlier: ScatterJob) {
        var notes = JobNotes()
        notes.warnings = mixedResultsWarning(since: earlier).map { [StageWarning($0)] } ?? []
        provenance?.notes.warnings.removeAll(where: \.isAboutMerge)
        if !steering.startsNoShards { provenance?.notes.labels = [] }
        provenance?.labelledError = ""
        provenance?.notes.add(notes)
    }
}

extension JSONValue {
    /// The object with another value for `key`, if it has that key.
    fileprivate func replacing(_ key: String, by value: JSONValue) -> JSONValue {
        .object((objectValue ?? []).map { $0.key == key ? Member(key, value) : $0 })
    }
}
