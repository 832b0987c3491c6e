// `--strict` and `--no-strict` of the containers that run a user's command outside a job.
import ArgumentParser
import Model

package struct StrictFlag: ParsableArguments {
    @Flag(
        inversion: .prefixedNo, exclusivity: .chooseLast,
        help: "--no-strict: count only a line's own exit code, and run it under /bin/sh.")
    private var strict: Bool?

    package init() {}

    package var isStrict: Bool { strict ?? (environment(ContainerSpec.lenientVariable) == nil) }
}
