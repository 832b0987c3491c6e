import Model
import Testing

@testable import SSHHosts

@Suite struct LinkWindowTests {
    /// A sender that always has data, on a link with an unlimited queue. The receiver's clock is an hour ahead.
    @Test(arguments: [60e3, 250e3, 20e6], [0.001, 0.1]) func theLinkIsFullAndItsQueueShort(
        bytesPerSecond: Double, latency: Double
    ) {
        func time(_ seconds: Double) -> MonotonicTime {
            MonotonicTime.zero + TimeSpan(nanoseconds: Int64(seconds * 1e9))
        }
        var window = LinkWindow()
        var arrivals: [Double] = []
        var (now, linkFree, sent, longestQueue) = (0.0, 0.0, 0.0, 0.0)
        while now < 60 {
            while window.hasRoom {
                if now > 5 { longestQueue = max(longestQueue, linkFree - now) }
                linkFree = max(linkFree, now) + Double(window.frameBytes) / bytesPerSecond
                sent += Double(window.frameBytes)
                arrivals.append(linkFree + latency)
                window.sent(window.frameBytes, now: time(now))
            }
            now = arrivals[0] + latency
            window.confirmed(1, at: time(arrivals.removeFirst() + 3_600))
        }
        #expect(sent > 0.9 * 60 * bytesPerSecond)
        #expect(longestQueue < (bytesPerSecond < 100e3 ? 1 : 0.5))
    }
}
