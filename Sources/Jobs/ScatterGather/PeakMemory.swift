// Measures the largest resident set of a command's processes. The kernel's own figure is exact only above the size of this
// process: a child shares its parent's memory until it calls exec, and its peak includes that. Smaller commands are
// sampled instead, so one that ends before the first sample has no figure.
import EventLoop
import Glibc
import Model
import PatternKit

final class PeakMemory {
    private let timer: LoopTimer
    private var delays: BackOff = BackOff(first: .milliseconds(20), longest: .seconds(2))
    private var sampled: Int = 0

    init(loop: EventLoop) { timer = LoopTimer(loop: loop) }

    func start(command: Int32) {
        timer.start(after: delays.next()) { [weak self] in
            self?.sample(command)
            self?.start(command: command)
        }
    }

    /// Ends the measurement. Returns the peak in bytes, or 0 if it is unknown.
    /// - Parameter reported: the kernel's figure for the command, which has ended.
    func finish(reported: UInt64) -> Int {
        timer.close()
        var own = rusage()
        getrusage(RUSAGE_SELF.rawValue, &own)
        // The kernel's counters are approximate, so a figure near this process's peak may still be that peak.
        return reported > UInt64(clamping: own.ru_maxrss + own.ru_maxrss / 8) << 10 ? Int(clamping: reported) : sampled
    }

    private func sample(_ command: Int32) {
        for id in ProcessTree.family(of: command) {
            sampled = max(sampled, ProcessStatus(of: id).bytes("VmHWM") ?? 0)
        }
    }
}
