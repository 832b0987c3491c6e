// Writes the file of a recorded journal.
import Glibc

/// Prints a message and returns false if the file cannot be written.
func writeFile(_ bytes: [UInt8], to path: String) -> Bool {
    if let file = fopen(path, "w") {
        let isWritten: Bool = fwrite(bytes, 1, bytes.count, file) == bytes.count
        if fclose(file) == 0, isWritten { return true }
    }
    write(2, "coterie-simulate: cannot write \(path): \(String(cString: strerror(errno)))\n")
    return false
}
