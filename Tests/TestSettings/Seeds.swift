import Glibc

/// The release check sets this variable.
public let runsBulkSeeds: Bool = getenv("COTERIE_BULK_SEEDS") != nil

// Without optimisation, simulations take ten times as long.
#if PLAIN_SWIFT_TEST
    public let isOptimised: Bool = false
#else
    public let isOptimised: Bool = true
#endif

/// The seeds of a randomized test: a few for every change, and `bulk` for a release.
public func seeds(_ few: UInt64, bulk: UInt64, from first: UInt64 = 0) -> Range<UInt64> {
    first..<first + (runsBulkSeeds ? bulk : isOptimised ? few : 1)
}
