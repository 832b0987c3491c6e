// Turns the paths that a leaf's processes have used into the records of its results. Calls block.
import EventLoop
import Glibc
import JobFiles
import Model
import ScatterCore
import Security
import Transport

/// Sendable, because one thread at a time uses it.
final class HostFileLedger: @unchecked Sendable {
    /// What a command was given, from which its files follow if they cannot be seen.
    struct Command: Sendable {
        /// The line first, then its argument.
        let texts: [String]
        let variables: [String: String]
        let directory: String
        /// The files of the earlier attempts from whose checkpoint the command continues.
        let inherited: [HostFile]
        let began: Int64 = HostFileStatus.clock

        init(_ texts: [String], variables: [String: String], in directory: String, inheriting files: [HostFile] = []) {
            (self.texts, self.directory, inherited) = (texts, directory, files)
            self.variables = CommandProcess.inherited.merging(variables) { $1 }
        }
    }

    private static let scriptBytes: Int = 256 << 10
    /// The most bytes of shipped files that are searched, so that a large project does not delay its leaves.
    private static let searchedBytes: Int = 8 << 20

    private let paths: HostPaths
    private let isObserving: Bool
    private var reader: HostFileReader = HostFileReader()
    private var packer: HostFilePacker = HostFilePacker { (try? ContentHasher.digest(of: $0)) ?? .absent }
    private var lasting: UsedPaths = UsedPaths()
    private var lastingCommands: [Command] = []
    /// The modules that lasting processes import, and the folders in which they look for them.
    private var lastingModules: Set<String> = []
    private var lastingFolders: Set<[UInt8]> = []
    private var own: UsedPaths = UsedPaths()
    private var command: Command?
    private var shipped: [(name: String, text: String)]?
    private var shippedModules: Set<String>?
    private var modulesOfFiles: [HostFileStatus: Set<String>] = [:]
    private var wordsOfScripts: (variables: [String: String], words: Set<String>)?

    init(paths: HostPaths, isObserving: Bool) { (self.paths, self.isObserving) = (paths, isObserving) }

    /// - Parameter isRun: false for a cached setup, which another leaf has run.
    func begin(_ new: Command, isLasting: Bool, isRun: Bool) {
        var used: UsedPaths = isLasting ? lasting : UsedPaths()
        used.isBlind = used.isBlind || !isObserving
        for use in isRun ? [] : named(by: new, inAllScripts: false) { used.uses.updateValue(nil, forKey: use) }
        // The leaf looks for a plain command's program itself.
        let first: Substring = new.texts[0].drop(while: \.isWhitespace).prefix { !$0.isWhitespace }
        for path in candidates(for: String(first), of: new).dropLast() where paths.counts(path) {
            used.uses[UsedPaths.Use(path: path, kind: .probe)] = HostFileStatus(of: path)
        }
        if isLasting {
            (lasting, lastingCommands) = (used, lastingCommands.suffix(1) + [new])
        } else {
            (own, command) = (used, new)
        }
    }

    func add(_ events: [Observer.Event]) {
        for event in events {
            if event.isLasting { lasting.add(event, among: paths) } else { own.add(event, among: paths) }
        }
    }

    func record() -> (record: HostFileRecord, lists: [HostFileList]) { packer.pack(ownFiles()) }

    /// All files so far, for a checkpoint.
    func allFiles() -> [HostFile] { Array(ownFiles().union(packer.lastingFiles)) }

    /// Also records the new files of lasting processes. Each is read once, because such a process may keep what it has read.
    private func ownFiles() -> Set<HostFile> {
        if !lasting.isEmpty {
            packer.addLasting(describe(lasting, of: lastingCommands, &lastingModules, &lastingFolders))
            (lasting.uses, lasting.isBlind) = ([:], false)
        }
        guard let command else { return [] }
        var (modules, folders): (Set<String>, Set<[UInt8]>) = ([], [])
        return Set(describe(own, of: [command], &modules, &folders) + command.inherited)
    }

    private func describe(
        _ used: UsedPaths, of commands: [Command], _ modules: inout Set<String>, _ folders: inout Set<[UInt8]>
    )
        -> [HostFile]
    {
        guard !used.hasOverflowed else { return [.unknown] }
        var uses: [UsedPaths.Use: HostFileStatus?] = used.uses
        for use in used.isBlind ? commands.flatMap({ named(by: $0, inAllScripts: true) }) : [] where uses[use] == nil {
            uses.updateValue(nil, forKey: use)
        }
        let runsPython: Bool = !modules.isEmpty || uses.keys.contains { HostPaths.isPythonSource($0.path) }
        let earlier: (modules: Int, folders: Int) = (modules.count, folders.count)
        let began: Int64 = commands.map(\.began).min() ?? 0
        var files: [HostFile] = []
        for (use, before) in uses {
            if use.kind == .listing, runsPython, HostPaths.holdsPackages(use.path) {
                folders.insert(use.path)
                continue
            }
            if use.kind == .probe, uses[UsedPaths.Use(path: use.path, kind: .content)] != nil, before?.isFolder != true
            {
                continue
            }
            var (file, status) = reader.read(HostFile(use.path, use: use.kind, state: .absent))
            guard ![used, lasting].contains(where: { $0.hasWritten(use, before: before, present: status) }) else {
                continue
            }
            if let before {
                let isSame: Bool = use.kind == .probe && before.isFolder ? status.isFolder : before == status
                if !isSame { file = HostFile(use.path, use: use.kind, state: HostFile.State(.unknown)) }
            } else if status.isFile, status.changed >= began {
                // A named file that changes while the command runs is probably its output.
                continue
            }
            files.append(file)
            if status.isFile, HostPaths.isPythonSource(use.path) {
                modules.formUnion(importedModules(of: use.path, status))
            }
        }
        guard !folders.isEmpty else { return files }
        for command in commands { modules.formUnion(importedModules(of: command)) }
        guard earlier != (modules.count, folders.count) else { return files }
        let names: [String] = modules.sorted()
        return files
            + folders.map { folder in
                var file = HostFile(folder, use: .modules, state: .absent)
                file.modules = names
                return reader.read(file).file
            }
    }

    // MARK: - What texts name

    private func importedModules(of path: [UInt8], _ status: HostFileStatus) -> Set<String> {
        if let known = modulesOfFiles[status] { return known }
        let text: [UInt8] = (try? readFile(String(decoding: path, as: UTF8.self), limit: 16 << 20)) ?? []
        let found: Set<String> = HostPaths.importedModules(in: text)
        modulesOfFiles[status] = found
        return found
    }

    private func importedModules(of command: Command) -> Set<String> {
        let ofScripts: Set<String> =
            shippedModules
            ?? Set(scripts(in: command.directory).flatMap { HostPaths.importedModules(in: Array($0.text.utf8)) })
        shippedModules = ofScripts
        return ofScripts.union(HostPaths.importedModules(in: Array(command.texts[0].utf8)))
    }

    /// The shipped files that are scripts, those near the top first.
    private func scripts(in directory: String) -> [(name: String, text: String)] {
        if let shipped { return shipped }
        var (texts, folders, budget): ([(name: String, text: String)], FIFO<String>, Int) = (
            [], FIFO(), HostFileLedger.searchedBytes
        )
        folders.append(directory)
        while budget > 0, let folder = folders.popFirst() {
            for name in directoryEntries(folder) where budget > 0 && name != ".git" {
                let path: String = "\(folder)/\(name)"
                let status = HostFileStatus(of: Array(path.utf8), followsLink: false)
                budget -= 1 << 10
                if status.isFolder { folders.append(path) }
                let isScript: Bool =
                    status.mode & 0o111 != 0
                    || [".sh", ".bash", ".py", ".pl", ".R", ".rb", ".awk", ".jl", "akefile"].contains(
                        where: name.hasSuffix)
                guard status.isFile, isScript,
                    case let bytes = readPrefix(ofFile: path, limit: HostFileLedger.scriptBytes)
                else { continue }
                budget -= bytes.count
                if !bytes.contains(0) { texts.append((name, String(decoding: bytes, as: UTF8.self))) }
            }
        }
        shipped = texts
        return texts
    }

    /// The places in `PATH` up to the one that has the program. Empty if none has it.
    private func candidates(for name: String, of command: Command) -> [[UInt8]] {
        guard !name.isEmpty, !name.contains("/") else { return [] }
        let places: [[UInt8]] = (command.variables["PATH"] ?? "").split(separator: ":").filter { $0.hasPrefix("/") }
            .map { HostPaths.tidied(Array("\($0)/\(name)".utf8)) }
        let found: Int? = places.firstIndex { path in
            let status = HostFileStatus(of: path)
            return status.isFile && status.mode & 0o111 != 0
        }
        return found.map { Array(places[...$0]) } ?? []
    }

    /// - Parameter inAllScripts: if false, only the scripts that the line names are searched.
    private func named(by command: Command, inAllScripts: Bool) -> [UsedPaths.Use] {
        let variables: [String: String] = command.variables.filter {
            $0.value.hasPrefix("/") && !$0.key.hasPrefix("COTERIE_")
        }
        func wordsInScripts() -> Set<String> {
            Set(
                scripts(in: command.directory).filter { inAllScripts || command.texts[0].contains($0.name) }
                    .flatMap { HostPaths.words(in: $0.text, variables: variables) })
        }
        if inAllScripts, wordsOfScripts?.variables != variables { wordsOfScripts = (variables, wordsInScripts()) }
        let values: [String] = command.variables.filter {
            !$0.key.hasPrefix("COTERIE_") && !$0.key.hasPrefix("BASH_FUNC_")
        }.map(\.value)
        let words: Set<String> = Set((command.texts + values).flatMap { HostPaths.words(in: $0, variables: variables) })
            .union(inAllScripts ? wordsOfScripts?.words ?? [] : wordsInScripts())
        return words.flatMap {
            $0.hasPrefix("/") ? [HostPaths.tidied(Array($0.utf8))] : candidates(for: $0, of: command)
        }
        .filter { paths.counts($0) || paths.countsAsFile($0) && HostFileStatus(of: $0).isFile }
        .map { UsedPaths.Use(path: $0, kind: .content) }
    }
}
