import CPlatform

/// The project's version. `scripts/lib/version.py` copies it into the wheel, the examples and the manual.
package let programVersion = "0.8.0"

/// The output of `coterie version` and `coterie --version`.
package var versionText: String { "coterie \(programVersion)\(programCommit.map { " (\($0))" } ?? "")" }

/// The commit from which `scripts/build-release` built the program, followed by `+` if files had been changed since.
/// Nil for other builds.
package let programCommit: String? = {
    let commit = String(cString: coterie_commit())
    return commit.isEmpty ? nil : commit
}()
