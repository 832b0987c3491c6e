// Private working directories for the commands that workers and leaves run.
import EventLoop
import Glibc
import Model

/// Creates a directory that only its owner can enter.
package func makeScratch(in parent: String) throws(CoterieError) -> String {
    var template = Array("\(parent)/coterie-work-XXXXXX".utf8CString)
    guard template.withUnsafeMutableBufferPointer({ $0.baseAddress.flatMap { mkdtemp($0) } }) != nil else {
        throw writeFailure("cannot make a directory in \(parent)")
    }
    return String(decoding: template.dropLast().map { UInt8(bitPattern: $0) }, as: UTF8.self)
}
