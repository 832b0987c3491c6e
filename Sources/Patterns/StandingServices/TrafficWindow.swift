// The requests that a root has answered in the last minute. No I/O.
import Model
import Protocol

struct TrafficWindow {
    private static let sliceLength: TimeSpan = .seconds(5)
    private static let length: TimeSpan = .seconds(60)

    private let began: MonotonicTime
    /// The traffic in slices of `sliceLength`, oldest first. A slice starts with a request, so an idle root adds none.
    private var slices: [(start: MonotonicTime, traffic: ServiceTraffic)] = []

    init(now: MonotonicTime) { began = now }

    mutating func add(time: TimeSpan, isSuccess: Bool, missing: [MissingShard], now: MonotonicTime) {
        if slices.last.map({ now - $0.start >= TrafficWindow.sliceLength }) ?? true {
            slices.removeAll { now - $0.start >= TrafficWindow.length + TrafficWindow.sliceLength }
            slices.append((now, ServiceTraffic()))
        }
        let last: Int = slices.count - 1
        slices[last].traffic.addRequest(taking: time)
        if !isSuccess { slices[last].traffic.failed += 1 }
        if isSuccess, !missing.isEmpty { slices[last].traffic.partial += 1 }
        for (shard, _) in missing { slices[last].traffic.missing[shard, default: 0] += 1 }
    }

    /// The traffic of the last minute. It covers whole slices, and so may include up to one slice more than a minute.
    func summary(now: MonotonicTime) -> ServiceTraffic {
        var sum = ServiceTraffic()
        var span: TimeSpan = min(now - began, TrafficWindow.length)
        for slice in slices where now - slice.start < TrafficWindow.length + TrafficWindow.sliceLength {
            sum.add(slice.traffic)
            span = max(span, now - slice.start)
        }
        sum.milliseconds = Int(span.milliseconds)
        return sum
    }
}
