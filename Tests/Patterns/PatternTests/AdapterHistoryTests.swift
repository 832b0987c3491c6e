// Seeded histories of writing, replacing, appending, rotating and stopping. Their outputs must equal those of one
// conversion of the final content. COTERIE_ADAPTER_HISTORIES sets their number.
import EventLoop
import Glibc
import Model
import Testing

@testable import Adapter
@testable import PatternKit

@Suite("Adapter histories", .serialized)
struct AdapterHistoryTests {
    private static let count = getenv("COTERIE_ADAPTER_HISTORIES").flatMap { Int(String(cString: $0)) } ?? 14

    private enum Mode: CaseIterable {
        case reportToJSON, reportToCSV, reportToPrometheus, command, logToPrometheus, logToJSON, filter

        var isReport: Bool { [.reportToJSON, .reportToCSV, .reportToPrometheus].contains(self) }
        /// True if a new file replaces the output. Otherwise the histories rotate their files.
        var replaces: Bool { self != .logToJSON && self != .filter }

        func work() throws -> RecordAdapterOptions.Work {
            switch self {
            case .reportToJSON: try .formats("csv", "json-array")
            case .reportToCSV: try .formats("csv", "csv")
            case .reportToPrometheus, .logToPrometheus: try .formats("csv", "prometheus")
            case .logToJSON: try .formats("csv", "json")
            case .command: .convert(command: "tac")
            case .filter: .filter(command: "sed -u '/^key/d; /3$/d; /7$/p'")
            }
        }
    }

    private final class History {
        static let header = "key,n\n"
        let input = TestDirectory()
        let output = TestDirectory()
        let mode: Mode
        let test: TestLoop
        var random: SeededGenerator
        /// What each file holds, and what its rotated files held.
        var rows: [String: [String]] = [:]
        var rotated: [String: [String]] = [:]
        var steps: [String] = []
        private var rotations = 0
        private var reversedVersions: Set<String> = [""]

        init(seed: Int) throws {
            mode = Mode.allCases[seed % Mode.allCases.count]
            random = SeededGenerator(seed: UInt64(seed))
            test = try TestLoop()
        }

        func number(_ range: ClosedRange<Int>) -> Int { Int.random(in: range, using: &random) }

        func newRows() -> [String] {
            (0..<number(1...(random.chance(0.3) ? 150 : 4))).map { _ in
                "\"k, \(number(0...999))\",\(number(10_000...99_999))\n"
            }
        }

        /// Writes through one descriptor, and may let the adapter run in the middle. A report must not come out then.
        func write(_ name: String, _ text: String, flags: Int32) {
            let file = open("\(input.path)/\(name)", O_WRONLY | O_CREAT | O_CLOEXEC | flags, 0o644)
            defer { close(file) }
            let bytes = Array(text)
            let pause = random.chance(0.3) ? number(0...bytes.count) : 0
            #expect(writeAll(file, bytes[..<pause]) == nil)
            if pause > 0 {
                let before = output.text(name)
                test.run(for: .milliseconds(15))
                if mode.isReport { #expect(output.text(name) == before, "\(steps)") }
                // The command may have been running for an earlier file of this name.
                if mode == .command { #expect(reversedVersions.contains(output.text(name)), "\(steps)") }
            }
            #expect(writeAll(file, bytes[pause...]) == nil)
        }

        func change(_ name: String) {
            let path = "\(input.path)/\(name)"
            let kind = rows[name] == nil ? 0 : number(1...(mode.replaces ? 5 : 3))
            steps.append("\(name): \(kind)")
            var new = newRows()
            switch kind {
            case 0: write(name, History.header + new.joined(), flags: 0)
            case 1:
                write(name, new.joined(), flags: O_APPEND)
                new = rows[name, default: []] + new
            case 2 where mode.replaces: write(name, History.header + new.joined(), flags: O_TRUNC)
            case 3 where mode.replaces: input.replace(name, History.header + new.joined())
            case 2, 3:
                rotations += 1
                let older = "\(name)-\(20_260_000 + rotations)"
                if kind == 2 { input.rename(name, older) } else { input.append(older, input.text(name)) }
                rotated[name, default: []] += rows[name, default: []]
                write(name, History.header + new.joined(), flags: O_TRUNC)
            case 4:
                unlink(path)
                write(name, History.header + new.joined(), flags: 0)
            default:
                // One value in the middle, with the size unchanged.
                new = rows[name, default: []]
                new[new.count / 2] = new[new.count / 2].dropLast(6) + "\(number(10_000...99_999))\n"
                write(name, History.header + new.joined(), flags: 0)
            }
            rows[name] = new
            reversedVersions.insert(new.reversed().joined() + History.header)
        }

        func options(_ input: TestDirectory, _ output: TestDirectory) throws -> RecordAdapterOptions {
            var options = RecordAdapterOptions(input, output, try mode.work(), isReport: mode.isReport)
            options.settle = .milliseconds(3)
            return options
        }
    }

    @Test(arguments: 0..<count)
    func outputsEqualOneConversion(seed: Int) throws {
        let history = try History(seed: seed)
        let (test, names) = (history.test, ["a.in", "b.in", history.mode.isReport ? "day/a.in" : "c.in"])
        mkdir(history.input.path + "/day", 0o755)
        let options = try history.options(history.input, history.output)
        // A rotation is followed only for a file that the adapter has seen with a record.
        if !history.mode.replaces { for name in names { history.change(name) } }
        if !history.mode.replaces { try test.adaptOnce(options) }
        var adapter: RecordAdapter? = try test.start(options)
        for _ in 0..<history.number(4...14) {
            let name = names[history.number(0...2)]
            let rotated = history.rotated[name]
            history.change(name)
            // A file that is copied twice before the adapter has read any of it cannot be recognized.
            if history.random.chance(0.25) || history.rotated[name] != rotated {
                history.steps.append(adapter == nil ? "start" : "stop")
                if adapter != nil || !history.mode.replaces {
                    #expect(test.stop(try adapter ?? test.start(options)) == 0)
                }
                adapter = adapter == nil || history.random.chance(0.6) ? try test.start(options) : nil
            }
            if history.random.chance(0.6) { test.run(for: .milliseconds(Int64(history.number(1...12)))) }
        }
        #expect(test.stop(try adapter ?? test.start(options)) == 0, "\(test.said)")

        let (whole, expected) = (TestDirectory(), TestDirectory())
        mkdir(whole.path + "/day", 0o755)
        for (name, rows) in history.rows {
            whole.append(name, History.header + (history.rotated[name, default: []] + rows).joined())
        }
        try TestLoop().adaptOnce(try history.options(whole, expected))
        for name in history.rows.keys {
            #expect(history.mode == .filter || !expected.text(name).isEmpty)
            let isEqual = history.output.text(name) == expected.text(name)
            #expect(isEqual, "\(history.mode) \(name) \(history.steps) \(test.said)")
        }
    }
}
