import Glibc
import Testing

@testable import PatternKit

@Suite struct OpenFileTests {
    /// This is how a leaf finds an open checkpoint on NFS, where a lease does not tell.
    @Test func aWriterIsFoundWithoutALease() {
        let name = "/tmp/coterie-open-\(UInt64.random(in: 0 ... .max))"
        let writer = open(name, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0o600)
        let reader = open(name, O_RDONLY | O_CLOEXEC)
        let onlyRead = open("/proc/self/exe", O_RDONLY | O_CLOEXEC)
        defer {
            for descriptor in [writer, reader, onlyRead] { close(descriptor) }
            unlink(name)
        }
        #expect(ProcessTree.writes(reader, inFamilyOf: getpid()))
        #expect(!ProcessTree.writes(onlyRead, inFamilyOf: getpid()))
    }
}
