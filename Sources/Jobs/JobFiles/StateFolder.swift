// Bounds a folder in which a client keeps records of its own.
import EventLoop
import Glibc
import Model
import Transport

/// Removes the oldest files beyond these limits. Blocks.
func tidyStateFolder(_ folder: String, sparing name: String, files: Int, bytes: Int) {
    let names: [String] = directoryEntries(folder)
    // A home may be the project that a job ships.
    if !names.contains(".gitignore") { try? writeFileDurably(folder + "/.gitignore", Array("*\n".utf8), mode: 0o600) }
    let others: [(name: String, info: stat)] = names.filter { $0 != name && !$0.hasPrefix(".") }
        .compactMap { name in fileStatus(folder + "/" + name).map { (name, $0) } }
    var total: Int = 0
    for (number, other) in others.sorted(by: { $0.info.modified > $1.info.modified }).enumerated() {
        total += Int(other.info.st_size)
        if number >= files || total > bytes { unlink(folder + "/" + other.name) }
    }
}
