// The modification times that the files of an archive get on this machine.
import Glibc

/// Files keep their times, unless the sender's clock is ahead. A file from the future would look newer than one that is written
/// here, and `make` would decide wrongly. So such times are moved into the past, and all keep their order.
package struct ArrivalTimes: Sendable {
    private static let second: Int64 = 1_000_000_000

    /// An upper bound for the local times that this mapping assigns. Any file that is written from now on has a later
    /// time.
    private let limit: Int64
    /// Each distinct time in the archive and its local replacement, newest first.
    private var table: [(sent: Int64, local: Int64)] = []

    /// - Parameter times: in nanoseconds since 1970, like `now`.
    package init(_ times: [Int64], now: Int64 = ArrivalTimes.fileClock) {
        limit = now - 1_000_000
        for time in Set(times).sorted(by: >) {
            // Shrink the gap between two moved times to at most one second, so that one stray future time does not move
            // all the others.
            let latest: Int64 =
                table.last.map { $0.local - ($0.sent - max(time, $0.sent - ArrivalTimes.second)) } ?? limit - 1_000_000
            table.append((time, min(time, latest)))
        }
    }

    /// Restores the mapping of an archive that was unpacked earlier, to date further files that arrive now.
    /// - Parameter moved: the ``moved`` value of that earlier mapping.
    package init(moved: [UInt64], now: Int64 = ArrivalTimes.fileClock) {
        self.init([], now: now)
        table = stride(from: 1, to: moved.count, by: 2).map {
            (Int64(bitPattern: moved[$0 - 1]), Int64(bitPattern: moved[$0]))
        }
    }

    /// The mapping in a form that can be stored, as pairs of sent time and local time. It includes every time that was
    /// changed, and the newest of the older, unchanged times.
    package var moved: [UInt64] {
        let count: Int = table.lastIndex { $0.sent != $0.local }.map { $0 + 2 } ?? 0
        return table.prefix(count).flatMap { [UInt64(bitPattern: $0.sent), UInt64(bitPattern: $0.local)] }
    }

    /// The clock from which the kernel dates files. It advances in ticks of some milliseconds.
    package static var fileClock: Int64 {
        var now = timespec()
        clock_gettime(CLOCK_REALTIME_COARSE, &now)
        return now.nanoseconds
    }

    /// The local time for a file of the archive, or for another file from the same sender. Files without a time all get
    /// the same local time.
    package func local(_ sent: Int64?) -> Int64 {
        guard let sent else { return limit - 2 * ArrivalTimes.second }
        var (low, high): (Int, Int) = (0, table.count)
        while low < high {
            let middle: Int = (low + high) / 2
            if table[middle].sent > sent { low = middle + 1 } else { high = middle }
        }
        let older: (sent: Int64, local: Int64)? = low < table.count ? table[low] : nil
        if let older, older.sent == sent { return older.local }
        let upper: Int64 = low > 0 ? table[low - 1].local : limit
        if sent < upper { return sent }
        return max(older?.local ?? .min, upper - ArrivalTimes.second) / 2 + upper / 2
    }
}
