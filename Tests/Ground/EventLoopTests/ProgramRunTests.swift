import EventLoop
import Glibc
import Model
import Testing

extension EventLoopTests {
    @Suite struct ProgramRuns {
        private func shell(_ script: String) -> ChildProcess.Options { .init(capturing: "/bin/sh", ["-c", script]) }

        private func runOnLoop(
            _ options: ChildProcess.Options, input: String = "", timeout: TimeSpan, progress: (() -> UInt64)? = nil
        ) throws -> ProgramOutcome {
            let outcome = Cell<ProgramOutcome?>(nil)
            try withLoop(timeout: .seconds(60)) { loop in
                try ProgramRun(options, input: Array(input.utf8), timeout: timeout, progress: progress, loop: loop) {
                    outcome.value = $0
                    loop.stop()
                }
            }
            return try #require(outcome.value)
        }

        @Test func bothWaysKeepStatusAndOutput() throws {
            let options = shell("echo out; echo first >&2; echo last >&2; exit 3")
            let blocking = runProgramBlocking(options, timeout: .seconds(60), outputLimit: 100)
            for run in [blocking, try runOnLoop(options, timeout: .seconds(60))] {
                #expect(run.status == .exited(3))
                #expect(run.outputText == "out\n")
                #expect(run.errorText == "first\nlast\n")
                #expect(run.lastErrorLine() == "last")
            }
        }

        @Test func inputArrivesAndEnds() throws {
            var options = shell("cat")
            options.input = .pipe
            #expect(try runOnLoop(options, input: "text", timeout: .seconds(60)).outputText == "text")
        }

        @Test func aProgramWithoutProgressIsKilled() throws {
            let timeout = TimeSpan.milliseconds(50)
            let options = shell("exec sleep 600")
            let blocking = runProgramBlocking(options, timeout: timeout, outputLimit: 100)
            for run in [blocking, try runOnLoop(options, timeout: timeout, progress: { 0 })] {
                #expect(run.errorText == "no answer within \(timeout)")
            }
        }

        @Test func theDeadlineHoldsWhileAnotherProcessKeepsTheOutputOpen() throws {
            let (reading, writing) = try pipePair()
            defer { for descriptor in [reading, writing] { close(descriptor) } }
            var options = shell("cat <&3 & exit 0")
            options.extraDescriptors = [reading]
            #expect(try runOnLoop(options, timeout: .seconds(2)).status == nil)
        }

        @Test func blockingReportsAMissingProgramAndTooMuchOutput() {
            let missing = runProgramBlocking(.init(capturing: "nonsuch", []), timeout: .seconds(60), outputLimit: 100)
            #expect(missing.errorText == "it cannot be started: no such file or directory")
            #expect(runProgramBlocking(shell("exec yes"), timeout: .seconds(60), outputLimit: 100).status == nil)
        }
    }
}
