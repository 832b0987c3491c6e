/// Tells cheaply whether a value has changed. The value advances its mark with each change, after which the mark equals
/// none of its earlier copies. Unlike a counter, that also holds for copies that change independently.
public struct ChangeMark: Equatable, Sendable {
    private final class Identity: Sendable {}

    private var identity: Identity = Identity()

    public init() {}

    public mutating func advance() { if !isKnownUniquelyReferenced(&identity) { identity = Identity() } }

    public static func == (left: ChangeMark, right: ChangeMark) -> Bool { left.identity === right.identity }
}
