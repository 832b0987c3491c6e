/// Recognizes the errors of the dynamic loader, which exits with the code that a shell has for a missing command.
public enum LoaderError {
    private static let phrases: [String] = [
        ": error while loading shared libraries: ", ": symbol lookup error: ", "Error loading shared library ",
    ]

    public static func isReported(in standardError: String) -> Bool { phrases.contains { standardError.contains($0) } }
}
