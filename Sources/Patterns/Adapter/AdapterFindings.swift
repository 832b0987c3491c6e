// What is wrong with the adapter's inputs at present, or cannot be known about them, for the status of its pod.
import Model
import PatternKit

final class AdapterFindings {
    let writers: WriterWatch
    private let report: Report
    /// By the names of the inputs.
    private var faults: [String: String] = [:]
    private var doubts: [String: String] = [:]

    init(writers: WriterWatch, report: @escaping Report) {
        self.writers = writers
        self.report = report
    }

    /// A fault comes before a doubt.
    var hindrances: Hindrances {
        let found: [String: String] = faults.isEmpty ? doubts : faults
        guard let first = found.min(by: { $0.key < $1.key }) else { return [:] }
        let more: String = found.count > 1 ? " (and \(found.count - 1) more)" : ""
        return [faults.isEmpty ? .cannotVerify : .cannotConvert: first.value + more]
    }

    /// Nil means that the input was converted without a fault.
    func set(fault: String?, of name: String) { faults[name] = fault }

    /// Whether the input must wait for its writer. If that cannot be known, it does not wait, and there is a doubt.
    /// - Parameter leased: what the kernel has told about the open file, if anything.
    func hasWriter(_ leased: Bool?, name: String, path: String, size: UInt64) -> Bool {
        if let known = leased ?? writers.hasWriter(path, size: size) {
            doubts[name] = nil
            return known
        }
        let doubt: String =
            "\(path) may still have been open for writing: the kernel does not tell this user, "
            + "and the adapter has not seen it being written"
        if doubts.updateValue(doubt, forKey: name) == nil { report("adapter: \(doubt)") }
        return false
    }

    /// Forgets the inputs that are gone.
    func keep(_ found: [FoundFile]) {
        guard !faults.isEmpty || !doubts.isEmpty else { return }
        let names: Set<String> = Set(found.lazy.map(\.name))
        faults = faults.filter { names.contains($0.key) }
        doubts = doubts.filter { names.contains($0.key) }
    }
}
