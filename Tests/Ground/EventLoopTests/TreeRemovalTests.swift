import EventLoop
import Glibc
import Model
import Testing

/// Runs `body` on a new thread, whose file system user and mount namespace can change without affecting other tests.
private func onOwnThread(_ body: @escaping () -> RemovalFailure?) throws -> RemovalFailure? {
    let result = Cell<RemovalFailure?>(nil)
    let work = Unmanaged.passRetained(Cell<() -> Void>({ result.value = body() }))
    defer { work.release() }
    var thread = pthread_t()
    let code = pthread_create(
        &thread, nil,
        { pointer in
            if let pointer { Unmanaged<Cell<() -> Void>>.fromOpaque(pointer).takeUnretainedValue().value() }
            return nil
        }, work.toOpaque())
    try #require(code == 0)
    pthread_join(thread, nil)
    return result.value
}

/// Calls a function of the C library that Swift does not import.
private func callC(_ name: String, _ argument: Int32) -> Int32 {
    unsafeBitCast(dlsym(nil, name), to: (@convention(c) (Int32) -> Int32).self)(argument)
}

private let newMountNamespace: Int32 = 0x20000

private func canMount() -> Bool {
    let options = ChildProcess.Options(capturing: "unshare", ["--mount", "true"])
    return runProgramBlocking(options, timeout: .seconds(60), outputLimit: 4_096).status == .exited(0)
}

extension EventLoopTests {
    @Suite struct TreeRemoval {
        private static let nobody: Int32 = 65_534

        /// Runs `body` with a directory that `script` has filled.
        private func withTree(_ script: String, _ body: (String) throws -> Void) throws {
            try withDirectory { path in
                defer { removeRecursively(path) }
                var options = ChildProcess.Options(capturing: "/bin/sh", ["-ec", script])
                options.directory = path
                let run = runProgramBlocking(options, timeout: .seconds(120), outputLimit: 4_096)
                try #require(run.status == .exited(0), "\(run.errorText)")
                try body(path)
            }
        }

        /// Changing the file system user also takes root's rights over files from the thread.
        private func removeWithoutRoot(_ path: String) throws -> RemovalFailure? {
            try onOwnThread {
                if geteuid() == 0 { _ = callC("setfsuid", TreeRemoval.nobody) }
                return removeRecursively(path)
            }
        }

        @Test func readOnlyAndUnreadableDirectoriesGoWithoutRoot() throws {
            let script = """
                for mode in 555 000 300 600; do mkdir -p top/$mode/inner; touch top/$mode/file top/$mode/inner/file; done
                [ $(id -u) != 0 ] || chown -R \(TreeRemoval.nobody) .
                for mode in 555 000 300 600; do chmod $mode top/$mode/inner top/$mode; done
                chmod 000 top
                """
            try withTree(script) { path in
                let failure = try removeWithoutRoot(path + "/top")
                #expect(failure == nil)
                #expect(directoryEntries(path) == [])
            }
        }

        @Test(.enabled(if: geteuid() == 0, "needs root")) func aFailureNamesTheFileAndTheRestGoes() throws {
            let script =
                "mkdir -p top/a top/root top/z; touch top/a/f top/root/f top/z/f; chown -R 65534 .; chown 0 top/root; chmod 755 top/root"
            try withTree(script) { path in
                let failure = try removeWithoutRoot(path + "/top")
                #expect(failure?.description == "cannot remove \(path)/top/root/f: Permission denied")
                #expect(directoryEntries(path + "/top") == ["root"])
            }
        }

        @Test func depthAndBytesOfNamesDoNotMatter() throws {
            try withTree(#"mkdir -p "top/$(printf '\377')"; touch "top/$(printf '\377/\376')""#) { path in
                // The path of the deepest directory is longer than PATH_MAX.
                var directory = open(path + "/top", O_RDONLY | O_CLOEXEC)
                for _ in 0..<1_500 {
                    try #require(mkdirat(directory, "deep", 0o700) == 0)
                    let next = openat(directory, "deep", O_RDONLY | O_CLOEXEC)
                    close(directory)
                    directory = next
                }
                close(directory)
                let before = openDescriptors()
                #expect(removeRecursively(path + "/top") == nil)
                #expect(directoryEntries(path) == [])
                #expect(openDescriptors().isSubset(of: before))
            }
        }

        @Test func linksAreRemovedAndNotFollowed() throws {
            try withTree("mkdir top out; touch out/file; ln -s ../out top/link; ln -s out a; ln -s out b") { path in
                for name in ["top", "a", "b/", "missing"] { #expect(removeRecursively(path + "/" + name) == nil) }
                #expect(directoryEntries(path) == ["out"])
                #expect(directoryEntries(path + "/out") == ["file"])
            }
        }

        @Test func keptNamesStayOnlyDirectlyBelowTheTop() throws {
            try withTree("mkdir -p logs other/logs; touch logs/file other/logs/file") { path in
                #expect(removeRecursively(path, keeping: ["logs"]) == nil)
                #expect(directoryEntries(path) == ["logs"])
                #expect(directoryEntries(path + "/logs") == ["file"])
            }
        }

        @Test(.enabled(if: canMount(), "needs a mount namespace")) func aBindMountIsNotEntered() throws {
            try withTree("mkdir -p top/a/mount out; touch top/file top/a/file out/file") { path in
                let failure = try onOwnThread {
                    guard callC("unshare", newMountNamespace) == 0 else { return nil }
                    // The child inherits the namespace of this thread.
                    let script = "mount --make-rprivate / && mount --bind \(path)/out \(path)/top/a/mount"
                    let options = ChildProcess.Options(capturing: "/bin/sh", ["-c", script])
                    _ = runProgramBlocking(options, timeout: .seconds(60), outputLimit: 4_096)
                    return removeRecursively(path + "/top")
                }
                #expect(failure?.isMountPoint == true)
                #expect(failure?.path == path + "/top/a/mount")
                #expect(directoryEntries(path + "/out") == ["file"])
                #expect(directoryEntries(path + "/top") == ["a"])
                #expect(directoryEntries(path + "/top/a") == ["mount"])
            }
        }
    }
}
