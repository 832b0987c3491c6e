import Linearizability

/// A register that holds a number, or nothing at first. It is simple enough to test the search itself.
struct RegisterModel: SequentialModel {
    enum Input: Hashable, Sendable {
        case read
        case write(Int64)
        case compareAndSet(from: Int64, to: Int64)
    }

    enum Output: Hashable, Sendable {
        case value(Int64?)
        /// A write or compare-and-set that was executed.
        case done
        /// A compare-and-set that found another value.
        case mismatch
    }

    var initial: Int64? { nil }

    func step(_ state: Int64?, _ operation: TimedOperation<Input, Output>) -> Int64?? {
        switch (operation.input, operation.output) {
        case (.read, nil): .some(state)
        case (.read, .value(let seen)?): seen == state ? .some(state) : nil
        case (.write(let value), nil), (.write(let value), .done?): .some(value)
        case (.compareAndSet(let from, let to), nil), (.compareAndSet(let from, let to), .done?):
            state == from ? .some(to) : nil
        case (.compareAndSet(let from, _), .mismatch?): state == from ? nil : .some(state)
        default: nil
        }
    }
}
