// The value of `--for`.
import ArgumentParser

/// The systems for which commands write their output.
package enum Platform: String, CaseIterable, ExpressibleByArgument {
    case coterie
    case kubernetes
}
