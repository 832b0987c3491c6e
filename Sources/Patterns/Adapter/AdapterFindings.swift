// Collects the adapter's account, and its current problems for the status of its pod: conversion errors, and inputs
// that may have been read while a program was still writing them.
import Model
import PatternKit
import Protocol

final class AdapterFindings {
    let writers: WriterWatch
    var account: FlowAccount
    private let report: Report
    /// Conversion errors (`faults`) and warnings that a writer could not be ruled out (`doubts`), by input name.
    private var faults: [String: String] = [:]
    private var doubts: [String: String] = [:]

    init(writers: WriterWatch, account: FlowAccount, report: @escaping Report) {
        self.account = account
        self.writers = writers
        self.report = report
    }

    /// The notice for the pod's status: the first conversion error, or else the first warning about a possible writer.
    var activeNotices: ActiveNotices {
        let found: [String: String] = faults.isEmpty ? doubts : faults
        guard let first = found.min(by: { $0.key < $1.key }) else { return [:] }
        let more: String = found.count > 1 ? " (and \(found.count - 1) more)" : ""
        return [faults.isEmpty ? .cannotVerify : .cannotConvert: first.value + more]
    }

    /// Records why an input failed to convert. A nil `fault` means that the input was converted without an error.
    func set(fault: String?, of name: String) { faults[name] = fault }

    /// Whether a program still has the input open for writing. If that cannot be determined, returns false and records
    /// a warning. `leased` is the answer that the caller got from the kernel by trying to take a file lease, or nil if
    /// that gave none. The fallback is what inotify has reported.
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
