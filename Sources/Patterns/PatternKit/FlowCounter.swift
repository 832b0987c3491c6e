// An account that several objects on one event loop add to.
import Protocol

package final class FlowCounter {
    package var account: FlowAccount

    package init(_ name: String, unit: String, policy: FlowAccount.Policy = .ordinary) {
        account = FlowAccount(name, unit: unit, policy: policy)
    }
}
