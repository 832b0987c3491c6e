// The shell script with which a connection to a host begins. It finds or makes the cluster's directory, asks for the programs if they
// are missing, and becomes `coterie host-session`. The directory holds:
//
//     made-by-up         the sign that `down --delete-data` may remove it
//     programs/DIGEST/   the programs of one build
//     node.json          the cluster's mark, and flags for the agent
//     agent.yaml, agent.log, data/
//
// It is /var/tmp/coterie-UID/NAME. With `--data` that is a link, so that every later `up` finds the node.
import Glibc
import Model
import Node
import Security
import Transport

/// The programs that hosts get.
struct ProgramBundle: Sendable {
    let files: [(name: String, bytes: [UInt8])]
    let digest: String

    var size: Int { files.reduce(0) { $0 + $1.bytes.count } }

    /// Prefers the static programs, since hosts may lack libraries.
    init() throws(CoterieError) {
        let programs: AgentOptions.Programs = .found
        let console: String = programs.console + (access(programs.console + "-static", X_OK) == 0 ? "-static" : "")
        let paths: [(name: String, path: String)] = [
            ("coterie", programs.staticCoterie ?? programs.coterie), ("coterie-console", console),
            ("coterie-init", programs.initProcess), ("coterie-unpack", programs.unpacker),
        ]
        files = try paths.map { name, path throws(CoterieError) in (name, try readFile(path, limit: 1 << 30)) }
        do {
            let digests: String = try files.map { try ContentHasher.digest(of: $0.bytes).description }.joined()
            digest = String(try ContentHasher.digest(of: Array(digests.utf8)).description.suffix(16))
        } catch { throw CoterieError(.failed, "cannot compute the digest of the programs: \(error)") }
    }
}

struct HostBootstrap: Sendable {
    /// Begins each line that the host says to us. Login scripts may print others.
    static let prefix: String = "coterie-host "
    /// The user's login shell reads this, and may be csh or fish. All that varies comes through standard input.
    static let command: String = "sh -c 'read -r script && eval \"$script\"'"

    var cluster: String
    var data: String?
    var programs: ProgramBundle
    /// False for commands that only want an existing node.
    var creates: Bool

    private static var system: String {
        var names: utsname = utsname()
        uname(&names)
        let machine: String = withUnsafeBytes(of: &names.machine) {
            String(decoding: $0.prefix { $0 != 0 }, as: UTF8.self)
        }
        return "Linux " + machine
    }

    /// One line. `known` is the directory that the host had last time.
    func script(known: String?) -> String {
        let values: [(String, String)] = [
            ("name", cluster), ("data", data ?? ""), ("known", known ?? ""), ("creates", creates ? "yes" : ""),
            ("wanted", HostBootstrap.system), ("digest", programs.digest),
            ("files", programs.files.map { "\($0.name):\($0.bytes.count)" }.joined(separator: " ")),
        ]
        return values.map { "\($0)=\(shellQuoted($1)); " }.joined()
            + HostBootstrap.steps.split(separator: "\n").joined(separator: " ") + "\n"
    }

    private static let steps: String = #"""
        umask 022; made=; new=; link=; uid=$(id -u); usual=/var/tmp/coterie-$uid;
        say() { printf '\ncoterie-host %s\n' "$*"; };
        mine() { [ -d "$1" ] && [ -O "$1" ] && [ ! -L "$1" ]; };
        fail() {
            [ -z "$new" ] || rm -rf -- "$new";
            [ -z "$made" ] || { rm -rf -- "$root"; [ -z "$link" ] || rm -f -- "$link"; rmdir "$usual" 2>/dev/null; };
            say fails "$@"; exit 1;
        };
        [ "$(uname -sm)" = "$wanted" ] || fail "it is $(uname -sm), and these programs are for $wanted";
        if mine "$usual" && [ -L "$usual/$name" ]; then
            root=$(readlink "$usual/$name");
            [ -d "$root" ] || fail "its directory $root is missing (mount that disk, or give the data up with: rm $usual/$name)";
        elif mine "$usual" && [ -e "$usual/$name" ]; then root=$usual/$name;
        elif [ -n "$known" ] && [ -e "$known" ]; then root=$known;
        elif [ -n "$data" ]; then root=$data/coterie-$uid-$name@$(uname -n);
        else root=$usual/$name; fi;
        if [ ! -e "$root" ]; then
            [ -n "$creates" ] || { say absent; exit 0; };
            mkdir -m 700 "$usual" 2>/dev/null;
            [ -n "$data" ] || mine "$usual" || fail "$usual cannot be made, or is not yours (choose a directory with --data)";
            why=$({ mkdir -p "${root%/*}" && mkdir -m 700 "$root"; } 2>&1) || fail "$why (choose another directory with --data)";
            made=yes; touch "$root/made-by-up";
        fi;
        mine "$root" && [ -f "$root/made-by-up" ] || fail "$root was not made by your coterie up (choose another --name or --data)";
        if [ "$root" != "$usual/$name" ] && mine "$usual"; then link=$usual/$name; ln -sfn "$root" "$link"; fi;
        programs=$root/programs/$digest;
        if [ ! -x "$programs/coterie" ]; then
            new=$programs.$$; mkdir -p "$new";
            for file in $files; do
                path=$new/${file%:*}; say needs "${file%:*}";
                why=$(head -c "${file#*:}" 2>&1 >"$path") && [ "$(wc -c <"$path")" -eq "${file#*:}" ] ||
                    fail "cannot copy the programs to $root: $why";
                chmod 755 "$path";
            done;
            why=$("$new/coterie" version 2>&1) || fail "programs do not run in $root (choose another directory with --data): $why";
            sync "$new"/* 2>/dev/null; rm -rf -- "$programs"; mv "$new" "$programs"; new=;
        fi;
        exec "$programs/coterie" host-session "$root" "$link"
        """#
}
