import Model

extension Histogram {
    /// The histogram as JSON: `{"bounds":[seconds],"counts":[…],"sum":seconds}`. The last count has no bound: it counts
    /// all longer durations.
    public var document: JSONValue {
        [
            "bounds": .array(bounds.map { .double($0.seconds) }), "counts": .array(counts.map { JSONValue($0) }),
            "sum": .double(sum.seconds),
        ]
    }
}
