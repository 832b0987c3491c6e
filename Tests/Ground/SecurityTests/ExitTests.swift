import Glibc
import Security
import Testing

@Suite struct ExitTests {
    /// Other threads may still use OpenSSL while a process exits. A handler that was registered first runs last, and stands for them.
    @Test func openSSLWorksUntilTheProcessHasEnded() async {
        await #expect(processExitsWith: .success) {
            atexit { if (try? ContentHasher.digest(of: [1])) == nil { _exit(3) } }
            _ = try ContentHasher.digest(of: [1])
            exit(0)
        }
    }
}
