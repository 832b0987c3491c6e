// Rotation by copying and truncating, at every point between the steps of the log sidecar and the adapter.
import EventLoop
import Glibc
import Model
import Testing
import Wire

@testable import Adapter
@testable import PatternKit
@testable import Sidecar

@Suite("Copy and truncate", .serialized)
struct CopyTruncateTests {
    private final class Sink: LogSink {
        var isReady = true
        var onReady: (() -> Void)?
        var onArrived: ((Int) -> Void)?
        var onLost: (() -> Void)?
        let failure: String? = nil
        var messages: [String] = []
        private var batches = 0

        func send(_ batch: [UInt8]) {
            batches += 1
            messages += batch.split(separator: 10).compactMap {
                (try? JSONValue(parsing: String(decoding: $0, as: UTF8.self)))?["message"]?.stringValue
            }
        }

        func acknowledge() {
            let count = batches
            batches = 0
            onArrived?(count)
        }

        func close() {}
    }

    /// A log, with a sidecar's pipeline and an adapter's engine that move only when they are told to.
    private final class Rig {
        let (files, output, sink) = (TestDirectory(), TestDirectory(), Sink())
        let test: TestLoop
        let pipeline: LogPipeline
        let converter: RecordConverter
        let checkpoints: CheckpointFile
        var written: [String] = []
        private var copies = 0
        private var found: ([FoundLog], [FoundFile])?

        init() throws {
            test = try TestLoop()
            checkpoints = try CheckpointFile(path: nil)
            pipeline = LogPipeline(
                loop: test.loop, target: try LogTarget(text: "tcp://127.0.0.1:1"), sink: sink,
                checkpoints: try CheckpointFile(path: nil), pod: "p", spoolLimit: 1 << 20, multiline: nil,
                report: test.report)
            let options = RecordAdapterOptions(files, output, try .formats("lines", "template:{}"))
            converter = RecordConverter(
                loop: test.loop, options: options, from: .lines, to: try RecordForm(text: "template:{}"),
                checkpoints: checkpoints,
                outputs: try OutputHistory(options: options, checkpoints: checkpoints, report: test.report),
                findings: AdapterFindings(
                    writers: WriterWatch(loop: test.loop, includesSubdirectories: false),
                    account: .init("out", unit: "records"), report: test.report),
                report: test.report)
            files.append("a.in", "")
        }

        deinit { converter.stop(after: []) { _ in } }

        /// The writer's steps are write, copy, move and truncate. The readers' are search, reconcile, pump and acknowledge.
        func run(_ steps: some Sequence<Character>) {
            for step in steps {
                switch step {
                case "w":
                    let lines = (written.count..<written.count + 40).map { "line \($0)" }
                    written += lines
                    files.append("a.in", lines.map { $0 + "\n" }.joined())
                case "c", "m":
                    for age in stride(from: copies, to: 0, by: -1) { files.rename("a.in.\(age)", "a.in.\(age + 1)") }
                    copies += 1
                    if step == "c" {
                        files.append("a.in.1", files.text("a.in"))
                    } else {
                        files.rename("a.in", "a.in.1")
                    }
                case "t": truncate(files.path + "/a.in", 0)
                case "s":
                    var search = FileSearch(patterns: [files.path + "/a.in"])
                    found = (pipeline.findFiles(with: &search), search.filesWithRotated(checkpoints))
                case "r":
                    guard let (logs, inputs) = found.take() else { continue }
                    pipeline.reconcile(logs)
                    converter.reconcile(inputs)
                case "p":
                    pipeline.pump()
                    converter.pump()
                case "a": sink.acknowledge()
                default: break
                }
            }
        }

        func expectEachLineOnce(_ steps: String) {
            run(steps + " sra sra sra")
            let (sent, converted) = (sink.messages.sorted(), output.lines("a.in").sorted())
            let (isSent, isConverted) = (sent == written.sorted(), converted == written.sorted())
            #expect(isSent && isConverted, "\(steps): \(sent.count) and \(converted.count) of \(written.count)")
            #expect(!pipeline.hasLoss)
        }
    }

    @Test(arguments: ["wsra", "wsr", "wsra ctw sra"], ["wctwctw", "wctwmw", "wmwctw"])
    func aScanMayFallAnywhereInTwoRotations(before: String, rotations: String) throws {
        let writer = rotations.map { (step: Character) in step }
        for search in 0...writer.count {
            for reconcile in search...writer.count {
                var steps = writer
                steps.insert("r", at: reconcile)
                steps.insert("s", at: search)
                try Rig().expectEachLineOnce(before + " " + String(steps))
            }
        }
    }

    @Test(arguments: ["wsra wp ctw", "wsra ct sr wp ctw", "wsra c wpa tw", "wsra c wp tw", "sr wctw", "sr wp ctw"])
    func linesInFlightOrNeverSeenComeOnce(steps: String) throws { try Rig().expectEachLineOnce(steps) }

    @Test func theHoleOfAWriterWithoutAppendModeIsNotSent() throws {
        let rig = try Rig()
        rig.run("wsra ct")
        truncate(rig.files.path + "/a.in", 200_000)
        rig.run("w sra sra")
        #expect(rig.sink.messages == rig.written)
    }

    @Test func aTruncationWithoutACopyIsALoss() throws {
        let rig = try Rig()
        rig.sink.isReady = false
        rig.run("wsr t sr")
        #expect(rig.pipeline.hasLoss && rig.test.hasSaid("are lost"), "\(rig.test.said)")
    }
}
