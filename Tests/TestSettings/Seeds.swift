import Glibc

/// The release check sets this variable.
public let runsBulkSeeds: Bool = getenv("COTERIE_BULK_SEEDS") != nil

/// The seeds of a randomized test: a few for every change, and `bulk` for a release.
public func seeds(_ few: UInt64, bulk: UInt64, from first: UInt64 = 0) -> Range<UInt64> {
    #if PLAIN_SWIFT_TEST
        // Without optimisation, each seed takes many times as long.
        first..<first + (runsBulkSeeds ? bulk : 1)
    #else
        first..<first + (runsBulkSeeds ? bulk : few)
    #endif
}
