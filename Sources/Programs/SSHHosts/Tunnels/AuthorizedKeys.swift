// The cluster's lines in the user's `authorized_keys`. The file is replaced as a whole, so a full disk or a crash leaves
// the old one. New lines go to the top, so the user's bytes stay as they are, with or without a last newline.
//
// A host whose sshd does not confine keys *bars* the file, with an empty one beside it. All hosts of a shared home see
// that, also while that host is off, and a barred file gets no tunnel's line.
import CExtendedAttributes
import Client
import EventLoop
import Glibc
import Model
import Transport

struct AuthorizedKeys: Sendable {
    private static let sizeLimit: Int = 16 << 20
    /// Polls of 50 ms, after which a lock that has not changed counts as left by a crash.
    private static let stalePolls: Int = 200

    /// Marks a file that was made for the cluster's lines, so that whichever host removes the last one deletes it.
    private static let madeLine: [UInt8] = Array("# coterie up has made this file for its tunnels\n".utf8)

    let path: String

    /// sshd takes the home from the user database. A static program finds only local accounts there.
    static var own: AuthorizedKeys {
        let home: String = getpwuid(geteuid()).map { String(cString: $0.pointee.pw_dir) } ?? DefaultPaths.home
        return AuthorizedKeys(path: home + "/.ssh/authorized_keys")
    }

    /// What ends the line of the host with this ``TunnelHost/id``.
    static func comment(of id: String) -> String { "coterie-tunnel-" + id }

    /// Takes the place of the id in the line of that host's ``ConfinementProbe``.
    static func probe(of id: String) -> String { id + "-probe" }

    /// The ids of the tunnels' lines, of any cluster.
    static func tunnels(in file: [UInt8]) -> [String] {
        let prefix: String = comment(of: "")
        return file.split(separator: 10).compactMap { line in
            let last: String = String(decoding: lastWord(of: line), as: UTF8.self)
            let id: Substring = last.dropFirst(prefix.count)
            return last.hasPrefix(prefix) && !id.isEmpty && id.allSatisfy(\.isHexDigit) ? String(id) : nil
        }
    }

    private static func lastWord(of line: ArraySlice<UInt8>) -> ArraySlice<UInt8> {
        line.split { [9, 10, 13, 32].contains($0) }.last ?? []
    }

    /// Returns the file without the lines of these hosts and of their probes, and with `line`.
    static func edited(_ file: [UInt8], removing ids: [String], adding line: String?) -> [UInt8] {
        let comments: [[UInt8]] = (ids + ids.map(probe)).map { Array(comment(of: $0).utf8) }
        var kept: [UInt8] = []
        var removed: [ArraySlice<UInt8>] = []
        var rest: ArraySlice<UInt8> = file[...]
        while !rest.isEmpty {
            let next: ArraySlice<UInt8> = rest[..<(rest.firstIndex(of: 10).map { $0 + 1 } ?? rest.endIndex)]
            rest = rest[next.endIndex...]
            let last: ArraySlice<UInt8> = lastWord(of: next)
            if comments.contains(where: { $0[...] == last }) { removed.append(next) } else { kept += next }
        }
        let added: [UInt8] = line.map { Array(($0 + "\n").utf8) } ?? []
        return removed == [added[...]] ? file : added + kept
    }

    /// What the file is to hold after an edit has made `after` of `before`. Nil means no file.
    static func settled(_ after: [UInt8], from before: [UInt8]?) -> [UInt8]? {
        guard before != nil else { return after.isEmpty ? nil : after + madeLine }
        guard !after.contains(Array(comment(of: "").utf8)), after.contains(madeLine) else { return after }
        let rest: [UInt8] = after.replacing(madeLine, with: [])
        return rest.isEmpty ? nil : rest
    }

    /// Does blocking work on the user's file.
    static func withOwn<Value: Sendable>(
        loop: EventLoop, _ work: @escaping @Sendable (AuthorizedKeys) throws(CoterieError) -> Value
    ) async throws(CoterieError) -> Value {
        let keys: AuthorizedKeys = .own
        let outcome: Result<Value, CoterieError> = await loop.blocking {
            do throws(CoterieError) { return .success(try work(keys)) } catch { return .failure(error) }
        }
        return try outcome.get()
    }

    func tunnels() throws(CoterieError) -> [String] { AuthorizedKeys.tunnels(in: try read(path) ?? []) }

    func change(removing ids: [String], adding line: String? = nil) throws(CoterieError) {
        try rewrite { AuthorizedKeys.edited($0, removing: ids, adding: line) }
    }

    /// Puts a tunnel's line in place of those of `ids`. A barred file loses all such lines instead.
    func admit(_ line: String, replacing ids: [String]) throws(CoterieError) {
        try rewrite { file in
            bars.isEmpty
                ? AuthorizedKeys.edited(file, removing: ids, adding: line)
                : AuthorizedKeys.edited(file, removing: AuthorizedKeys.tunnels(in: file), adding: nil)
        }
        guard let label = bars.first else { return }
        throw CoterieError(
            .notAllowed,
            "an sshd that reads its authorized_keys would give the cluster's key a shell, as under ForceCommand "
                + "(once that has changed, delete \(barPrefix + label))")
    }

    // MARK: - Bars

    private var barPrefix: String { (realPath(path) ?? path) + ".coterie-barred-" }

    /// What follows ``barPrefix`` in the name of each bar.
    private var bars: [String] {
        let prefix: String = barPrefix
        let directory: String = prefix.parentDirectory
        return directoryEntries(directory).map { directory + "/" + $0 }.filter { $0.hasPrefix(prefix) }
            .map { String($0.dropFirst(prefix.count)) }.sorted()
    }

    /// Also removes the tunnels' lines, even if the bar cannot be made.
    func bar(as label: String) throws(CoterieError) {
        let code: Int32? = try locked { _ in
            let descriptor: Int32 = open(barPrefix + label, O_WRONLY | O_CREAT | O_CLOEXEC, 0o600)
            guard descriptor >= 0 else { return errno }
            close(descriptor)
            return nil
        }
        try change(removing: try tunnels())
        if let code { throw failure("cannot make \(barPrefix + label)", code) }
    }

    func liftBars(where isLifted: (String) -> Bool) {
        for label in bars where isLifted(label) { unlink(barPrefix + label) }
    }

    // MARK: - Replacing the file

    private func rewrite(_ edit: ([UInt8]) -> [UInt8]) throws(CoterieError) {
        let seen: [UInt8] = try read(path) ?? []
        guard edit(seen) != seen else { return }
        try locked { target throws(CoterieError) in
            for _ in 0..<5 {
                let before: [UInt8]? = try read(target)
                let after: [UInt8] = edit(before ?? [])
                if after == before ?? [] { return }
                if try replace(target, holding: before, with: AuthorizedKeys.settled(after, from: before)) { return }
            }
            throw CoterieError(.busy, "another program keeps changing \(path)")
        }
    }

    /// Blocks while another host of a shared home makes its change. `body` gets the file's real path.
    private func locked<Value>(_ body: (String) throws(CoterieError) -> Value) throws(CoterieError) -> Value {
        let directory: String = path.parentDirectory
        if mkdir(directory, 0o700) != 0, errno != EEXIST { throw failure("cannot make \(directory)") }
        var link: stat = stat()
        guard let target = lstat(path, &link) == 0 ? realPath(path) : path else {
            throw CoterieError(.failed, "\(path) is a link that leads nowhere")
        }
        let lock: String = target + ".coterie-lock"
        try acquire(lock)
        defer { unlink(lock) }
        return try body(target)
    }

    /// Nil only if there is no such file.
    private func read(_ file: String) throws(CoterieError) -> [UInt8]? {
        do { return try readFile(file, limit: AuthorizedKeys.sizeLimit) } catch {
            guard error.code == .notFound else { throw error }
            return nil
        }
    }

    /// Creating a file is exclusive on all network file systems, which `flock` is not.
    private func acquire(_ lock: String) throws(CoterieError) {
        var holder: (stamp: [Int], polls: Int) = ([], 0)
        for _ in 0..<(6 * AuthorizedKeys.stalePolls) {
            let descriptor: Int32 = open(lock, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0o600)
            if descriptor >= 0 {
                close(descriptor)
                return
            }
            guard errno == EEXIST else { throw failure("cannot change \(path)") }
            // The clocks of the hosts may differ, so the lock's age is measured here.
            let stamp: [Int] = HostedTunnels.stamp(of: lock)
            holder = (stamp, stamp == holder.stamp ? holder.polls + 1 : 0)
            if holder.polls >= AuthorizedKeys.stalePolls { unlink(lock) }
            usleep(50_000)
        }
        throw CoterieError(.busy, "\(lock) stays in use")
    }

    /// Returns false, and changes nothing, if the file no longer has the bytes `before`. Nil deletes the file.
    private func replace(_ target: String, holding before: [UInt8]?, with after: [UInt8]?) throws(CoterieError) -> Bool
    {
        var old: stat = stat()
        if before != nil {
            guard stat(target, &old) == 0 else { throw failure("cannot examine \(target)") }
            guard old.st_mode & S_IFMT == S_IFREG, old.st_uid == geteuid(), old.st_nlink == 1 else {
                throw CoterieError(.failed, "\(target) is not a plain file of yours with a single name")
            }
        }
        guard let after else {
            guard try read(target) == before else { return false }
            // A link to the file must not lead nowhere.
            guard target == realPath(path.parentDirectory).map({ $0 + "/" + (path.pathComponents().last ?? "") }) else {
                return try replace(target, holding: before, with: [])
            }
            guard unlink(target) == 0 else { throw failure("cannot delete \(target)") }
            return true
        }
        let temporary: String = "\(target).coterie-\(hexadecimal(UInt64.random(in: 0 ... .max)))"
        let descriptor: Int32 = open(temporary, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0o600)
        guard descriptor >= 0 else { throw failure("cannot change \(path)") }
        defer {
            close(descriptor)
            unlink(temporary)
        }
        if let code = writeAll(descriptor, after) { throw failure("cannot change \(path)", code) }
        if before != nil { try copyAccess(of: target, old, to: descriptor) }
        // A network file system reports a full disk or quota only now.
        guard fsync(descriptor) == 0 else { throw failure("cannot change \(path)") }
        guard try read(target) == before else { return false }
        guard rename(temporary, target) == 0 else { throw failure("cannot replace \(target)") }
        return true
    }

    /// sshd ignores a file whose group, mode or label is wrong.
    private func copyAccess(of target: String, _ old: stat, to descriptor: Int32) throws(CoterieError) {
        var new: stat = stat()
        guard fstat(descriptor, &new) == 0, new.st_gid == old.st_gid || fchown(descriptor, .max, old.st_gid) == 0,
            fchmod(descriptor, old.st_mode & 0o777) == 0
        else { throw failure("cannot keep the group and mode of \(target)") }
        for name in ["security.selinux", "system.posix_acl_access", "system.nfs4_acl"] {
            var wanted: [UInt8] = [UInt8](repeating: 0, count: 65_536)
            var given: [UInt8] = wanted
            let size: Int = getxattr(target, name, &wanted, wanted.count)
            guard size > 0, fgetxattr(descriptor, name, &given, given.count) != size || given != wanted else {
                continue
            }
            guard fsetxattr(descriptor, name, wanted, size, 0) == 0 else {
                throw failure("cannot keep the attribute \(name) of \(target)")
            }
        }
    }

    private func failure(_ what: String, _ code: Int32 = errno) -> CoterieError {
        CoterieError(.failed, "\(what): \(errnoText(code))")
    }
}
