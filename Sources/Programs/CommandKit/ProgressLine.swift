// Lines at the bottom of the terminal that show the progress of long work. They are redrawn regularly, and cleared
// before any other output. Without a terminal on standard error there is no such line.
import Glibc
import PatternKit

package final class ProgressLine {
    /// The visible progress line. Like all output it belongs to the main thread, which also runs the event loop.
    nonisolated(unsafe) private static var drawn: ProgressLine?

    /// Clears the line before other output is written.
    package static func makeRoom() { drawn?.clear() }

    package let isShown = isTerminal(2) && environment("TERM") != "dumb"
    private let sharesTerminal = isTerminal(1)
    /// Whether the progress line must stay hidden, because other output has left an unfinished line on the terminal.
    private var isHeld = false
    /// The number of progress lines above the line with the cursor.
    private var above = 0

    package init() {}

    /// Shows the text, with further lines below it if the terminal has room for them.
    package func show(_ text: String, more: [String] = []) {
        guard isShown, !isHeld else { return }
        var size = winsize()
        let isKnown = ioctl(2, UInt(TIOCGWINSZ), &size) == 0 && size.ws_col > 1
        let (columns, rows) = isKnown ? (Int(size.ws_col), Int(size.ws_row)) : (80, 24)
        let lines = [text] + (more.count < rows - 1 ? more : [])
        // Shorten the lines, because one that wraps could not be cleared.
        let shown = lines.map { "\u{1B}[K\(TerminalText.line($0).prefix(columns - 1))" }.joined(separator: "\n")
        writeErrorBytes(Array("\(up)\(shown)\u{1B}[J".utf8))
        above = lines.count - 1
        ProgressLine.drawn = self
    }

    /// The control sequence that moves the cursor to the start of the first progress line.
    private var up: String { above > 0 ? "\r\u{1B}[\(above)A" : "\r" }

    package func clear() {
        guard ProgressLine.drawn === self else { return }
        ProgressLine.drawn = nil
        writeErrorBytes(Array("\(up)\u{1B}[J".utf8))
        above = 0
    }

    /// Tells the progress line whether standard output is at the start of a line. If not, the progress line stays
    /// hidden.
    package func output(isAtLineStart: Bool) {
        guard sharesTerminal else { return }
        if !isAtLineStart { clear() }
        isHeld = !isAtLineStart
    }

    /// Prints a permanent line for people.
    package func report(_ line: String) {
        clear()
        reportToStandardError(TerminalText.block(line))
    }
}
