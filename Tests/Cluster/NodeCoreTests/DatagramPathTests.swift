import Model
import NodeCore
import Testing

@Suite struct DatagramPathTests {
    @Test func aStreamIsUsedOnlyOnceAcceptedAndWhileUDPIsSilent() {
        var path = DatagramPath()
        let dials = [path.use(now: .zero), path.use(now: .zero)]
        #expect(dials == [true, false] && !path.usesStream(now: .zero))
        path.streamOpened()
        #expect(path.usesStream(now: .zero))
        path.udpAnswered(now: .zero)
        #expect(!path.usesStream(now: .zero + .seconds(4)) && path.usesStream(now: .zero + .seconds(6)))
    }

    @Test(arguments: [true, false]) func probesKeepUDPInUseOrBecomeRare(isAnswered: Bool) {
        var path = DatagramPath()
        var probes = 0
        for half in 0..<1_200 {
            let now = MonotonicTime.zero + .milliseconds(Int64(half) * 500)
            #expect(path.udpWorks(now: now) == (isAnswered && half > 0))
            guard path.takeProbe(now: now) else { continue }
            probes += 1
            if isAnswered { path.udpAnswered(now: now) }
        }
        #expect(probes == (isAnswered ? 600 : 27))
    }
}
