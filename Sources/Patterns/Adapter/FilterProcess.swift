// One process of `--filter`. Nothing marks which line of its output answers which record. So the answer to a batch is
// known to be complete only if it has a line for each record, or if the process has exited after the end of its input.
import EventLoop
import Model
import PatternKit

final class FilterProcess {
    enum Outcome {
        /// The complete answer, without empty lines.
        case answered([UInt8])
        /// The process failed. `quit` is true if it exited with 0 before its input had ended.
        case failed(why: String, quit: Bool)
    }

    private let child: ChildCommand
    private let timer: LoopTimer
    private let grace: TimeSpan
    private let isGrep: Bool
    private var answer: [UInt8] = []
    private var asked: Int = 0
    private var isInputClosed: Bool = false
    private var hasPrinted: Bool = false
    /// Lines in `answer`, with the empty ones.
    private(set) var answered: Int = 0
    private(set) var hasEnded: Bool = false
    /// True if the process does not answer each record promptly with one line: it has printed more lines than the batch
    /// has records, or too few within `timeout`.
    private(set) var isIrregular: Bool = false
    /// Called for each batch, and at the end of the process.
    var onOutcome: ((Outcome) -> Void)?

    private static let answerLimit: Int = 64 << 20
    /// How long to wait, once there is a line for each record, for extra lines or a failure of the process.
    private static let afterAnswer: TimeSpan = .milliseconds(50)
    /// How long to wait for missing lines. After that the process's input is closed, which makes it flush its output.
    private static let timeout: TimeSpan = .seconds(5)

    init(loop: EventLoop, command: String, isStrict: Bool, grace: TimeSpan) throws(CoterieError) {
        var onExit: ((Int32) -> Void)?
        child = try ChildCommand(
            loop: loop, words: commandWords([command]), line: CheckedLine(command: [command], isStrict: isStrict),
            input: .pipe, output: .pipe
        ) {
            onExit?($0)
        }
        timer = LoopTimer(loop: loop)
        self.grace = grace
        isGrep = FilterProcess.endsWithGrep(command)
        onExit = { [weak self] code in self?.exited(code) }
        child.output?.onBytes = { [weak self] bytes in
            self?.collect(bytes)
            self?.wait()
        }
        child.output?.resumeReading()
    }

    /// True if the last command of a shell line is grep, whose status 1 only means that no line matched.
    static func endsWithGrep(_ command: String) -> Bool {
        var last: String = ""
        var quote: Character?
        var isEscaped: Bool = false
        for character in command {
            if isEscaped || (character == "\\" && quote != "'") {
                isEscaped.toggle()
            } else if character == quote || (quote == nil && "'\"".contains(character)) {
                quote = quote == nil ? character : nil
            } else if quote == nil {
                if "|;&\n".contains(character) { last = "" } else { last.append(character) }
            }
        }
        let program: Substring? = last.split(separator: " ").first {
            !["exec", "stdbuf"].contains($0) && !$0.hasPrefix("-") && !$0.contains("=")
        }
        return ["grep", "egrep", "fgrep", "rg"].contains(lastComponent(program ?? ""))
    }

    func ask(_ records: some Collection<[UInt8]>) {
        asked = records.count
        var lines: [UInt8] = []
        for record in records {
            lines += record
            lines.append(10)
        }
        child.input?.write(lines)
        wait()
    }

    func closeInput() {
        guard !isInputClosed, !hasEnded else { return }
        isInputClosed = true
        child.input?.shutdown()
        wait()
    }

    /// True if the process can take another batch.
    var isIdle: Bool { asked == 0 && !isInputClosed && !hasEnded }

    /// Ends the process without an outcome.
    func kill() {
        guard !hasEnded else { return }
        hasEnded = true
        timer.close()
        child.kill()
        child.forget()
    }

    private func collect(_ bytes: UnsafeRawBufferPointer) {
        var start: Int = answer.count
        answer.append(contentsOf: bytes)
        hasPrinted = true
        while let end = indexOfLineFeed(answer, from: start) { (answered, start) = (answered + 1, end + 1) }
    }

    private func wait() {
        guard answer.count <= FilterProcess.answerLimit else {
            return end(.failed(why: "wrote more than \(FilterProcess.answerLimit) bytes at once", quit: false))
        }
        if isInputClosed {
            return timer.start(after: grace) { [weak self, grace] in
                self?.end(.failed(why: "neither wrote nor ended for \(grace) (see --grace)", quit: false))
            }
        }
        if answered == asked && answer.last == 10 {
            return timer.start(after: FilterProcess.afterAnswer) { [weak self] in
                guard let self else { return }
                let lines: [UInt8] = takeAnswer()
                asked = 0
                answered = 0
                onOutcome?(.answered(lines))
            }
        }
        timer.start(after: answered >= asked ? .zero : FilterProcess.timeout) { [weak self] in
            self?.isIrregular = true
            self?.closeInput()
        }
    }

    private func takeAnswer() -> [UInt8] {
        var lines: [UInt8] = []
        var start: Int = 0
        while let end = indexOfLineFeed(answer, from: start) {
            if end > start { lines += answer[start...end] }
            start = end + 1
        }
        answer = []
        return lines
    }

    private func exited(_ code: Int32) {
        child.output?.readRemaining { collect($0) }
        guard code == 0 || (code == 1 && isGrep && child.end?.isOwn == true && isInputClosed && !hasPrinted) else {
            return end(.failed(why: "ended with \(code)", quit: false))
        }
        if let last = answer.last, last != 10 {
            answer.append(10)
            answered += 1
        }
        guard isInputClosed || answered >= asked else { return end(.failed(why: "ended with 0 too early", quit: true)) }
        end(.answered(takeAnswer()))
    }

    private func end(_ outcome: Outcome) {
        kill()
        onOutcome?(outcome)
    }
}
