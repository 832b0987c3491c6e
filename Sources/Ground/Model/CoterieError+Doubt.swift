// Turns a warning about a job's input or results into an error, for jobs with the `strict` option.

extension CoterieError {
    /// - Parameter doubt: the text of the warning, including its remedy.
    public init(doubt: String, code: Code = .badInput) {
        self.init(code, doubt, hint: "if that is intended, --no-strict makes this a warning")
    }
}
