/// One of the two output streams of a container.
public enum LogStream: String, Hashable, Sendable, CaseIterable {
    case stdout, stderr
}
