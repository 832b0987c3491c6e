// Runs adapters for tests, and writes their inputs as applications do.
import EventLoop
import Glibc
import Model
import Testing

@testable import Adapter
@testable import PatternKit

extension RecordAdapterOptions {
    init(_ input: TestDirectory, _ output: TestDirectory, _ work: Work, isReport: Bool = false) {
        self.init(watch: [input.path + (isReport ? "/*" : "/*.in")], out: output.path, work: work)
        self.isReport = isReport
        settle = .milliseconds(20)
    }
}

extension RecordAdapterOptions.Work {
    static func formats(_ from: String, _ to: String) throws -> Self {
        .records(from: try RecordSource(text: from), to: try RecordForm(text: to))
    }
}

extension TestLoop {
    func start(_ options: RecordAdapterOptions) throws -> RecordAdapter {
        let adapter = RecordAdapter(loop: loop, options: options, report: report)
        try adapter.start()
        return adapter
    }

    /// Returns the exit code.
    @discardableResult
    func stop(_ adapter: RecordAdapter) -> Int32? {
        var code: Int32?
        adapter.onExit = { code = $0 }
        adapter.stop()
        #expect(run(within: .seconds(60)) { code != nil }, "\(said)")
        return code
    }

    /// Starts an adapter and stops it at once, which processes everything.
    @discardableResult
    func adaptOnce(_ options: RecordAdapterOptions) throws -> Int32? { stop(try start(options)) }

    func hasSaid(_ text: String) -> Bool { said.contains { $0.contains(text) } }
}

extension TestDirectory {
    /// Gives the file new content under the same inode.
    func overwrite(_ name: String, _ text: String) {
        truncate("\(path)/\(name)", 0)
        append(name, text)
    }

    /// Gives the name to a new file.
    func replace(_ name: String, _ text: String) {
        append(".new", text)
        rename(".new", name)
    }
}
