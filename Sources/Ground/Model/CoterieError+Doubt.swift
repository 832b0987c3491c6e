// With `strict`, a doubt about a job's input or results is an error instead of a warning.

extension CoterieError {
    /// - Parameter doubt: the text of the warning, which has its remedy.
    public init(doubt: String, code: Code = .badInput) {
        self.init(code, doubt, hint: "in a strict job this is an error")
    }
}
