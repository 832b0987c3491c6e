// Reading and writing of histories and journals.
import Glibc
import Linearizability

/// The contents of a file of up to 1 GiB. Prints a message and returns nil if the file cannot be read.
func readFile(_ path: String) -> [UInt8]? {
    guard let file = fopen(path, "r") else {
        write(2, "coterie-simulate: cannot open \(path): \(String(cString: strerror(errno)))\n")
        return nil
    }
    defer { fclose(file) }
    var bytes: [UInt8] = []
    var buffer = [UInt8](repeating: 0, count: 1 << 16)
    while bytes.count <= 1 << 30 {
        let count = fread(&buffer, 1, buffer.count, file)
        if count == 0 { return ferror(file) == 0 ? bytes : nil }
        bytes += buffer[..<count]
    }
    write(2, "coterie-simulate: \(path) is too large\n")
    return nil
}

/// Prints a message and returns false if the file cannot be written.
func writeFile(_ bytes: [UInt8], to path: String) -> Bool {
    if let file = fopen(path, "w") {
        let isWritten: Bool = fwrite(bytes, 1, bytes.count, file) == bytes.count
        if fclose(file) == 0, isWritten { return true }
    }
    write(2, "coterie-simulate: cannot write \(path): \(String(cString: strerror(errno)))\n")
    return false
}

/// Writes a history to a file; "-" is standard output. Prints a message and returns false if that fails.
func writeHistory(_ history: History, _ format: HistoryFormat, to path: String) -> Bool {
    let descriptor = path == "-" ? 1 : open(path, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0o644)
    guard descriptor >= 0 else {
        write(2, "coterie-simulate: cannot write \(path): \(String(cString: strerror(errno)))\n")
        return false
    }
    var lines = ""
    history.write(format) { line in
        lines += line
        if lines.utf8.count > 1 << 16 {
            write(descriptor, lines)
            lines = ""
        }
    }
    write(descriptor, lines)
    return path == "-" || close(descriptor) == 0
}

/// Checks a history file. Returns the exit code: 0 linearizable, 1 not linearizable, 2 not a history, 4 given up.
func checkFile(_ path: String, budget: Int) -> Int32 {
    guard let bytes = readFile(path) else { return 2 }
    do {
        let verdict = try History(parsing: bytes).check(budget: budget)
        write(1, "\(verdict)\n")
        return verdict.isLinearizable ? 0 : verdict.violations.isEmpty ? 4 : 1
    } catch {
        write(2, "coterie-simulate: \(path): \(error)\n")
        return 2
    }
}
