// The folder `.coterie-replaced`, which keeps what an in-place delivery has replaced although its shard had not seen it.
import EventLoop
import Glibc
import Model
import Transport

/// Calls block.
struct ReplacedFiles {
    /// Names the first file that was kept.
    private(set) var notice: String?
    private let top: String
    private let folder: String

    init(below root: String) {
        let now: String = LogTime.seconds(milliseconds: UInt64(time(nil)) * 1_000).filter { $0 != ":" }
        top = root + ".coterie-replaced"
        folder = "\(top)/\(now)-\(hexadecimal(UInt64.random(in: 0 ... .max)).prefix(4))"
    }

    /// - Parameter path: the relative path that the file had.
    mutating func keep(_ swap: FileSwap, as path: String) throws(CoterieError) {
        var place: String = folder + "/" + path
        // The file may have been private only through the folders above it.
        try makeDirectory(top, mode: 0o777)
        try makeDirectory("/" + place.pathComponents().dropLast().joined(separator: "/"), mode: 0o700)
        if fileStatus(top + "/.gitignore") == nil {
            try writeFileDurably(top + "/.gitignore", Array("*\n".utf8), mode: 0o644)
        }
        while fileStatus(place) != nil { place += "~" }
        try FileSwap.move(swap.held, to: place)
        notice =
            notice
            ?? "\(swap.path.debugDescription) had content that its shard was not given, so such files are kept in \(folder)"
    }
}
