// Decides which containers count as held at their CPU limit. The state begins and ends slowly, because each change is an entry of
// the log.

struct ThrottleWatch {
    struct Reading: Sendable {
        /// Names the run of the pod.
        var key: String
        var pod: String
        var container: String
        var limitMilli: UInt64
        var throttledSeconds: Double
    }

    private struct State {
        var throttledSeconds: Double
        var time: Double
        var isHeld: Bool = false
        /// Since when all readings have spoken for the other state.
        var doubtedSince: Double?
    }

    /// The state begins when a container has been throttled for this share of the time, in each reading of so many seconds.
    private static let beginning: (share: Double, seconds: Double) = (0.5, 60)
    private static let ending: (share: Double, seconds: Double) = (0.25, 30)

    private var states: [[String]: State] = [:]

    /// Takes the readings of all running containers with a limit. Returns the text of the notice for each that is held, and an
    /// empty one for each that has just recovered. The text stays the same while the state lasts.
    mutating func take(_ readings: [Reading], at time: Double) -> [(pod: String, container: String, text: String)] {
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
                let patience: Double = (wasHeld ? ThrottleWatch.ending : ThrottleWatch.beginning).seconds
                if let since = state.doubtedSince, time - since >= patience {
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
