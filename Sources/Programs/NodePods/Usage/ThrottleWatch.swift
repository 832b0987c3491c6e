// Decides which containers count as persistently throttled by their CPU limit ("held"). A container enters and leaves
// that state only after a delay, because each change is a Raft log entry.

package struct ThrottleWatch {
    package struct Reading: Sendable {
        /// Identifies this run of the pod.
        package var key: String
        var pod: String
        var container: String
        var limitMilli: UInt64
        package var throttledSeconds: Double

        package init(key: String, pod: String, container: String, limitMilli: UInt64, throttledSeconds: Double) {
            self.key = key
            self.pod = pod
            self.container = container
            self.limitMilli = limitMilli
            self.throttledSeconds = throttledSeconds
        }
    }

    private struct State {
        var throttledSeconds: Double
        var time: Double
        var isHeld: Bool = false
        /// The time since which every reading has contradicted `isHeld`; nil if the latest reading agreed with it.
        var doubtedSince: Double?
    }

    /// A container becomes held when every reading for `seconds` shows it throttled for at least `share` of the time.
    /// It recovers when every reading for `ending.seconds` shows less than `ending.share`.
    private static let beginning: (share: Double, seconds: Double) = (0.5, 60)
    private static let ending: (share: Double, seconds: Double) = (0.25, 30)

    private var states: [[String]: State] = [:]

    package init() {}

    /// Takes the readings of all running containers with a limit. Returns the text of the notice for each that is held, and an
    /// empty one for each that has just recovered. The text stays the same while the state lasts.
    package mutating func take(_ readings: [Reading], at time: Double) -> [(
        pod: String, container: String, text: String
    )] {
        let before: [[String]: State] = states
        states = [:]
        return readings.compactMap { reading in
            let id: [String] = [reading.key, reading.container]
            var state: State = before[id] ?? State(throttledSeconds: reading.throttledSeconds, time: time)
            let wasHeld: Bool = state.isHeld
            if let share = rate(from: state.throttledSeconds, to: reading.throttledSeconds, in: time - state.time) {
                let isDoubted: Bool =
                    wasHeld ? share < ThrottleWatch.ending.share : share >= ThrottleWatch.beginning.share
                state.doubtedSince = isDoubted ? state.doubtedSince ?? state.time : nil
                let timeout: Double = (wasHeld ? ThrottleWatch.ending : ThrottleWatch.beginning).seconds
                if let since = state.doubtedSince, time - since >= timeout {
                    state.isHeld.toggle()
                    state.doubtedSince = nil
                }
            }
            state.throttledSeconds = reading.throttledSeconds
            state.time = time
            states[id] = state
            guard state.isHeld || wasHeld else { return nil }
            let text: String = "throttled for much of the time at its limit of \(reading.limitMilli)m"
            return (reading.pod, reading.container, state.isHeld ? text : "")
        }
    }
}
