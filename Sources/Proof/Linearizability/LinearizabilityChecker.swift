// Decides whether a concurrent history is linearizable: whether some sequential order explains all outputs and respects
// real time. An example with two clients and a register that is empty at first:
//
//     A:  write(1) ├─────────────────────────────┤
//     B:             read ├───┤ 1    read ├───┤ empty
//
// Not linearizable: the first read saw the write, so the second read must see it too.
//
// The algorithm is that of Wing and Gong, "Testing and verifying concurrent objects" (1993): a depth-first search over
// the operations that may come next. Lowe's cache of combinations that were already tried makes it fast, "Testing for
// linearizability" (2017). Histories of several objects are split first (Horn and Kroening, "Faster linearizability
// checking via P-compositionality", 2015): see ``History/check(budget:)``.

/// The behaviour of an object that is used by one client at a time.
public protocol SequentialModel: Sendable {
    associatedtype State: Hashable & Sendable
    associatedtype Input: Hashable & Sendable
    associatedtype Output: Hashable & Sendable

    var initial: State { get }
    /// The state after `operation`, or nil if the object cannot give this output in this state. An operation without an
    /// output has an unknown outcome: return the state after it was executed. The checker itself considers the case
    /// that it was never executed.
    func step(_ state: State, _ operation: TimedOperation<Input, Output>) -> State?
}

/// One operation on one object. Times are nanoseconds of any clock. Only their order matters, unless the model also
/// compares durations.
public struct TimedOperation<Input: Hashable & Sendable, Output: Hashable & Sendable>: Hashable, Sendable {
    public var input: Input
    /// Nil if the outcome is unknown: the operation may have been executed at any time after `invoked`, or never.
    public var output: Output?
    public var invoked: Int64
    /// The time at which the operation returned; `Int64.max` if there is no output.
    public var completed: Int64

    public init(_ input: Input, _ output: Output?, invoked: Int64, completed: Int64 = .max) {
        self.input = input
        self.output = output
        self.invoked = invoked
        self.completed = output == nil ? .max : completed
    }
}

public enum LinearizabilityVerdict: Hashable, Sendable {
    case linearizable
    /// No order explains all outputs. `prefix` is the longest valid order that was found, as indices into the list of
    /// operations. `stuck` is the index of an operation that could not be placed after that prefix.
    case violated(prefix: [Int], stuck: Int)
    /// The budget was used up before the search ended.
    case undecided

    /// `budget` limits the calls of the model's `step`, and with them the memory: each call stores at most one state.
    public static func check<Model: SequentialModel>(
        _ model: Model, _ operations: [TimedOperation<Model.Input, Model.Output>], budget: Int = 2_000_000
    ) -> LinearizabilityVerdict {
        var search = Search(model, operations, budget: budget)
        return search.run()
    }
}

/// The search. Calls and returns form a linked list in the order of time; operations that are placed in the current
/// order are taken out of the list.
private struct Search<Model: SequentialModel> {
    private struct Tried: Hashable {
        var placed: [UInt64]
        var state: Model.State
    }

    private struct Place {
        var operation: Int
        var state: Model.State
    }

    private let model: Model
    private let operations: [TimedOperation<Model.Input, Model.Output>]
    private var budget: Int
    /// The linked list. Entry 0 is the head; the others are calls and returns.
    private var next: [Int]
    private var previous: [Int]
    /// For each entry: its operation, and whether the entry is the return of that operation.
    private var operation: [Int]
    private var isReturn: [Bool]
    private var callEntry: [Int]
    private var returnEntry: [Int]
    /// Number of operations with an output that are not placed yet.
    private var owed: Int

    init(_ model: Model, _ operations: [TimedOperation<Model.Input, Model.Output>], budget: Int) {
        self.model = model
        self.operations = operations
        self.budget = budget
        var events: [(time: Int64, isReturn: Bool, operation: Int)] = []
        events.reserveCapacity(2 * operations.count)
        for (i, operation) in operations.enumerated() {
            events.append((operation.invoked, false, i))
            if operation.output != nil { events.append((operation.completed, true, i)) }
        }
        // Calls sort before returns of the same time, because an operation that begins at the moment another one ends
        // may be concurrent with it.
        events.sort { ($0.time, $0.isReturn ? 1 : 0, $0.operation) < ($1.time, $1.isReturn ? 1 : 0, $1.operation) }
        operation = [-1] + events.map(\.operation)
        isReturn = [false] + events.map(\.isReturn)
        next = Array(1...events.count + 1)
        previous = Array(-1..<events.count)
        callEntry = Array(repeating: 0, count: operations.count)
        returnEntry = Array(repeating: 0, count: operations.count)
        for (i, event) in events.enumerated() {
            if event.isReturn { returnEntry[event.operation] = i + 1 } else { callEntry[event.operation] = i + 1 }
        }
        owed = operations.count { $0.output != nil }
    }

    private mutating func unlink(_ entry: Int) {
        next[previous[entry]] = next[entry]
        if next[entry] < previous.count { previous[next[entry]] = previous[entry] }
    }

    private mutating func relink(_ entry: Int) {
        next[previous[entry]] = entry
        if next[entry] < previous.count { previous[next[entry]] = entry }
    }

    private mutating func lift(_ i: Int) {
        unlink(callEntry[i])
        guard operations[i].output != nil else { return }
        unlink(returnEntry[i])
        owed -= 1
    }

    private mutating func putBack(_ i: Int) {
        if operations[i].output != nil {
            relink(returnEntry[i])
            owed += 1
        }
        relink(callEntry[i])
    }

    mutating func run() -> LinearizabilityVerdict {
        let end = next.count
        var state = model.initial
        var placed = [UInt64](repeating: 0, count: (operations.count + 63) / 64)
        var tried: Set<Tried> = []
        var path: [Place] = []
        var longest: [Int] = []
        var stuck = 0
        var entry = next[0]
        while owed > 0 {
            if entry < end, !isReturn[entry] {
                let i = operation[entry]
                budget -= 1
                guard budget >= 0 else { return .undecided }
                // Do not place an operation with an unknown outcome if it leaves the state unchanged. It could not help
                // to explain any later output.
                if let after = model.step(state, operations[i]), operations[i].output != nil || after != state {
                    placed[i / 64] |= 1 << (i % 64)
                    if tried.insert(Tried(placed: placed, state: after)).inserted {
                        path.append(Place(operation: i, state: state))
                        state = after
                        lift(i)
                        entry = next[0]
                        continue
                    }
                    placed[i / 64] &= ~(1 << (i % 64))
                }
                entry = next[entry]
                continue
            }
            // The search has reached the return of an operation that is not placed yet. That operation cannot come
            // after any later call, so backtrack one step.
            if path.count >= longest.count, entry < end {
                longest = path.map(\.operation)
                stuck = operation[entry]
            }
            guard let last = path.popLast() else { return .violated(prefix: longest, stuck: stuck) }
            state = last.state
            placed[last.operation / 64] &= ~(1 << (last.operation % 64))
            putBack(last.operation)
            entry = next[callEntry[last.operation]]
        }
        return .linearizable
    }
}
