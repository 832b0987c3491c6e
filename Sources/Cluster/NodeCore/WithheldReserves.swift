// During `drain --finish`, the node's pods get no further queue jobs. Their reserve commands are held back, as if the
// queues were empty.
import Model
import Protocol
import Queues
import Scheduling

struct WithheldReserve: Sendable {
    var command: ClientCommand
    var origin: CommandOrigin
    var until: MonotonicTime
}

extension NodeCore {
    func isWithheld(_ command: ClientCommand, from authority: Authority) -> Bool {
        guard case .pod = authority, case .queue(.reserve) = command.command else { return false }
        // Do not hold back the repetition of a reserve that was already applied: it must get the same jobs again.
        return state.scheduling.has(.finishing, options.id) && state.earlierReply(to: command) == nil
    }

    mutating func withhold(_ command: ClientCommand, origin: CommandOrigin) {
        withheld.append(WithheldReserve(command: command, origin: origin, until: now + (command.wait ?? .zero)))
    }

    mutating func settleWithheldReserves() {
        guard !withheld.isEmpty else { return }
        let all: [WithheldReserve] = withheld
        withheld = []
        for var reserve in all {
            if reserve.until <= now {
                answer(reserve.origin, .success(.queue(.reserved([]))))
            } else if state.scheduling.has(.finishing, options.id) {
                withheld.append(reserve)
            } else {
                reserve.command.wait = reserve.until - now
                submit(reserve.command, origin: reserve.origin)
            }
        }
    }
}
