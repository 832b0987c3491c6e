// Reads the usage of the node and its pods, off the event loop and only while somebody asks.
import EventLoop
import Model
import Pods
import Replicas

package final class UsageMeter {
    package typealias Interval = (earlier: UsageSample, later: UsageSample)

    /// The shortest time over which rates are measured. A result younger than this is reused, so that many readers cost
    /// no more than one.
    private static let shortest: TimeSpan = .milliseconds(500)
    /// A sample older than this is not used as the start of an interval, because the rates would not be current.
    private static let longest: TimeSpan = .seconds(5)
    private static let origin: ContinuousClock.Instant = .now

    private let loop: EventLoop
    private let directory: String
    private let sources: () -> [UsageSource]
    private var last: (interval: Interval, at: MonotonicTime)?
    private var measuring: LoopFuture<Interval>?

    package init(loop: EventLoop, directory: String, sources: @escaping () -> [UsageSource]) {
        self.loop = loop
        self.directory = directory
        self.sources = sources
    }

    /// Two samples, of which the later one is current.
    package func measure() async throws(CoterieError) -> Interval {
        if let measuring, !measuring.isReady { return try await measuring.value() }
        var base: UsageSample?
        if let last, loop.now - last.at < UsageMeter.longest,
            Set(last.interval.later.pods.map(\.key)).isSuperset(of: sources().map(\.key))
        {
            if loop.now - last.at < UsageMeter.shortest { return last.interval }
            base = last.interval.later
        }
        let future = LoopFuture<Interval>(on: loop) { [self, base] in
            let earlier: UsageSample = if let base { base } else { await sample(sources()) }
            if base == nil { await loop.sleep(UsageMeter.shortest) }
            let interval: Interval = (earlier, await sample(sources()))
            last = (interval, loop.now)
            return interval
        }
        measuring = future
        return try await future.value()
    }

    package func sample(_ sources: [UsageSource]) async -> UsageSample {
        await loop.blocking { [directory] in
            UsageSample(
                time: UsageMeter.seconds, machine: .read(),
                disk: DiskSpace(of: directory).map { ($0.total, $0.free) }, pods: sources.map(UsageMeter.sample(of:)))
        }
    }

    package static var seconds: Double { origin.duration(to: .now) / .seconds(1) }

    private static func sample(of source: UsageSource) -> UsageSample.Pod {
        let time: Double = seconds
        let (pod, parts): (UsageCounters, [UsageCounters]) = source.read()
        let throttled: [Double] = parts.compactMap(\.throttledSeconds)
        return UsageSample.Pod(
            key: source.key, name: source.name, time: time, counters: pod,
            containers: zip(source.containers, parts).filter(\.0.isRunning).map {
                UsageSample.Container(name: $0.name, limits: $0.limits, counters: $1)
            }, throttledSeconds: throttled.isEmpty ? nil : throttled.reduce(0, +))
    }
}
