// The arguments of this process.
import Model

/// Returns the arguments, with the program's name first. Falls back on /proc, because Swift's runtime finds the
/// arguments by way of `environ`, and so finds none if a preloaded library has added a variable.
public func processArguments() -> [String] {
    let found: [String] = CommandLine.arguments
    guard found.isEmpty, let bytes = try? readFile("/proc/self/cmdline", limit: 64 << 20) else { return found }
    return bytes.split(separator: 0, omittingEmptySubsequences: false).dropLast().map {
        String(decoding: $0, as: UTF8.self)
    }
}
