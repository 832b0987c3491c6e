// The error for input that is over a limit. The limits themselves are generated from `codegen/limits.py`.

extension Limit {
    /// The text of a refusal.
    /// - Parameters:
    ///   - found: the size or count of the input; nil if reading it has stopped at the limit.
    ///   - item: which of several inputs is meant, such as the name of a variable.
    public func complaint(found: Int? = nil, in item: String? = nil) -> String {
        let amount: String = found.map { "\($0)\(isSize ? " bytes" : ""), " } ?? ""
        return "\(subject)\(item.map { " (\($0))" } ?? ""): \(amount)more than the limit of \(figure)"
    }

    public func refusal(found: Int? = nil, in item: String? = nil) -> CoterieError {
        CoterieError(.tooLarge, complaint(found: found, in: item), hint: hint)
    }

    public func check(_ found: Int, in item: @autoclosure () -> String? = nil) throws(CoterieError) {
        if found > maximum { throw refusal(found: found, in: item()) }
    }
}
