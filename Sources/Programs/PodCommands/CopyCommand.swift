// `coterie cp`: copies files and directories between this machine and a container, by `tar` in the container.
import ArgumentParser
import Client
import CommandKit
import EventLoop
import Glibc
import JobFiles
import Model
import Protocol

package struct CopyCommand: ParsableCommand {
    package static let configuration = CommandConfiguration(
        commandName: "cp", abstract: "Copy files to or from a container.",
        discussion: """
            One of the two is POD:PATH. The container needs the programs tar and test. Directories are copied whole, and modes are kept. \
            As with the usual cp, what is copied to an existing directory comes into it, and PATH/. stands for the contents of PATH.

            coterie cp shop:/var/log/app ./logs
            coterie cp page.html shop:/site -c web
            """)
    @Argument(help: "What to copy.", completion: .file()) var source: String
    @Argument(help: "Where to.", completion: .file()) var target: String
    @Option(name: [.short, .long], help: "One container; needed if the pod has several.") var container: String?
    @OptionGroup(title: GlobalFlags.title) var global: GlobalFlags

    package init() {}

    package func run() throws {
        let copy: Copy
        switch (try PodPath(source), try PodPath(target)) {
        case (let from?, nil): copy = Copy(place: from, local: target, container: container, isDownload: true)
        case (nil, let to?): copy = Copy(place: to, local: source, container: container, isDownload: false)
        case (nil, nil), (_?, _?):
            throw CoterieError(
                .badInput, "cp: one of the two must be in a pod, and the other one here",
                hint: "such as: coterie cp shop:/etc/hosts hosts")
        }
        try Invocation.withClientAndLoop { client, loop in
            // Query the pod first, to fail at once if it does not exist.
            _ = try await client.query(.pod(copy.place.pod))
            let leftOut = try await copy.isDownload ? copy.download(client, loop) : copy.upload(client, loop)
            guard leftOut == 0 else { throw CoterieError(.partial, "cp: \(leftOut) left out, and all else copied") }
        }
    }
}

/// `POD:PATH`.
struct PodPath: Hashable, Sendable {
    var pod: String
    var path: String

    /// Nil for a local path. A local path with a colon can be written as `./a:b`.
    init?(_ text: String) throws(CoterieError) {
        guard let colon = text.firstIndex(of: ":"), !text[..<colon].contains("/") else { return nil }
        pod = String(text[..<colon])
        path = String(text[text.index(after: colon)...])
        guard !pod.isEmpty, !path.isEmpty else {
            throw CoterieError(.badInput, "cp: \(text) is not of the form POD:PATH")
        }
    }
}

/// Splits a path into a directory and the last name in it, which is `.` for the directory's contents.
func splitPath(_ path: String) throws(CoterieError) -> (directory: String, name: String) {
    let parts = path.pathComponents()
    guard parts.last != ".." else {
        throw CoterieError(
            .badInput, "cp: \(path) does not say how the directory is called", hint: "name the directory")
    }
    let root = path.isAbsolutePath ? "/" : ""
    let directory = root + parts.dropLast().joined(separator: "/")
    return (directory.isEmpty ? "." : directory, parts.last ?? ".")
}

private func reportLeftOut(_ path: String, _ reason: String) {
    writeErrorBytes(TerminalText.bytes("coterie: left out \(path): \(reason)\n"))
}

private struct Copy: Sendable {
    var place: PodPath
    var local: String
    var container: String?
    var isDownload: Bool

    private func run(_ words: [String], _ command: RemoteCommand) async throws -> Int32 {
        let request = ExecRequest(
            container: container, command: words, hasInput: command.input != nil, terminal: nil)
        do { return try await command.run(request, in: place.pod) } catch let error as CoterieError
            where error.cause == .programNotStarted
        {
            throw CoterieError(.failed, "cp: the container cannot \(error.message)", hint: "it needs tar and test")
        }
    }

    private func check(_ code: Int32) throws(CoterieError) {
        if code != 0 { throw CoterieError(.failed, "cp: tar in the container has ended with exit code \(code)") }
    }

    /// Returns how many files were left out.
    func download(_ client: ClusterClient, _ loop: EventLoop) async throws -> Int {
        let source = try splitPath(place.path)
        var (directory, name) = (local, source.name)
        var info = stat()
        let isDirectory = stat(local, &info) == 0 && info.st_mode & S_IFMT == S_IFDIR
        if !isDirectory {
            if source.name == "." {
                guard mkdir(local, 0o777) == 0 else {
                    throw CoterieError(.failed, "cp: cannot make the directory \(local): \(errnoText())")
                }
            } else {
                (directory, name) = try splitPath(local)
            }
        }
        let descriptor = open(directory, O_RDONLY | O_DIRECTORY | O_CLOEXEC)
        guard descriptor >= 0 else {
            throw CoterieError(.failed, "cp: cannot write into \(directory): \(errnoText())")
        }
        let tree = TreeWriter(
            into: descriptor, names: source.name == "." ? nil : (source.name, name), onLeftOut: reportLeftOut)
        let command = RemoteCommand(client: client, loop: loop)
        command.onOutput = { bytes throws(CoterieError) in try tree.take(bytes) }
        let code = try await run(["tar", "-c", "-f", "-", "-C", source.directory, "./" + source.name], command)
        // Finish the extraction before checking tar's exit code: if tar could not read a file, the archive still has
        // all the others.
        let end = Result { try tree.finish() }
        try check(code)
        try end.get()
        return tree.leftOut
    }

    /// Returns how many files were left out.
    func upload(_ client: ClusterClient, _ loop: EventLoop) async throws -> Int {
        let source = try splitPath(local)
        // If the source path itself is a symbolic link, its target is copied. Links inside a directory are copied as
        // links.
        guard let path = realPath(local) else {
            throw CoterieError(errno == ENOENT ? .notFound : .failed, "cp: cannot read \(local): \(errnoText())")
        }
        var (directory, name) = (place.path, source.name)
        if try await run(["test", "-d", place.path], RemoteCommand(client: client, loop: loop)) != 0 {
            (directory, name) = try splitPath(place.path)
        }
        let tree = TreeReader(path, as: name, onLeftOut: reportLeftOut)
        let command = RemoteCommand(client: client, loop: loop)
        command.input = { (try? tree.next()) ?? [] }
        try check(try await run(["tar", "-x", "-m", "-p", "-f", "-", "-C", directory], command))
        return tree.leftOut
    }
}
