// The shell script that runs first on each ssh connection to a host. It finds or creates the cluster's directory, asks
// for the programs if they are missing, and then runs `coterie host-session`. The directory holds:
//
//     made-by-up         marks the directory as one that `down --delete-data` may remove
//     programs/DIGEST/   the programs of one build
//     node.json          the random token that identifies the cluster, and flags for the agent
//     agent.yaml, agent.log, data/
//
// The directory is /var/tmp/coterie-UID/NAME. With `--data DIR`, that path is a symbolic link to
// DIR/coterie-UID/NAME@HOST, so that every later `up` finds the node. Pods do not see that parent, and so none of the
// nodes that hosts with a shared home add to it later. Nodes that 0.7.0 has made stay in DIR/coterie-UID-NAME@HOST.
import Glibc
import Model
import NodeFiles
import Security
import Transport

/// The programs that are copied to hosts.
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
    /// The prefix of each protocol line from the host. Other lines, which login scripts may print, are ignored.
    static let prefix: String = "coterie-host "
    /// The command that ssh runs. The user's login shell parses it and may be csh or fish, so it is fixed and simple,
    /// and the script itself comes through standard input.
    static let command: String = "sh -c 'read -r script && eval \"$script\"'"

    /// What a new node writes before it has any work.
    private static let newNodeBytes: Int = 32 << 20

    var cluster: String
    var data: String?
    var programs: ProgramBundle
    /// Whether the script creates a missing directory. False for commands that only want an existing node.
    var creates: Bool

    private static var system: String {
        var names: utsname = utsname()
        uname(&names)
        let machine: String = withUnsafeBytes(of: &names.machine) {
            String(decoding: $0.prefix { $0 != 0 }, as: UTF8.self)
        }
        return "Linux " + machine
    }

    /// The script, as a single line. ``SSHConnection`` defines its function `say`. `known` is the directory that the
    /// host had last time.
    func script(known: String?) -> String {
        let values: [(String, String)] = [
            ("name", cluster), ("data", data ?? ""), ("known", known ?? ""), ("creates", creates ? "yes" : ""),
            ("wanted", HostBootstrap.system), ("digest", programs.digest),
            ("size", "\(programs.size)"), ("room", "\(HostBootstrap.newNodeBytes)"),
            ("files", programs.files.map { "\($0.name):\($0.bytes.count)" }.joined(separator: " ")),
        ]
        return values.map { "\($0)=\(shellQuoted($1)); " }.joined()
            + HostBootstrap.steps.split(separator: "\n").joined(separator: " ")
    }

    private static let steps: String = #"""
        export COTERIE_SESSION_UMASK="$(umask)"; umask 022; made=; new=; link=; uid=$(id -u); usual=/var/tmp/coterie-$uid;
        mine() { [ -d "$1" ] && [ -O "$1" ] && [ ! -L "$1" ]; };
        fail() {
            [ -z "$new" ] || rm -rf -- "$new";
            [ -z "$made" ] || { rm -rf -- "$root"; [ -z "$link" ] || rm -f -- "$link"; rmdir "${root%/*}" "$usual" 2>/dev/null; };
            say fails "$@"; exit 1;
        };
        [ "$(uname -sm)" = "$wanted" ] || fail "it is $(uname -sm), and these programs are for $wanted";
        if mine "$usual" && [ -L "$usual/$name" ]; then
            root=$(readlink "$usual/$name");
            [ -d "$root" ] || fail "its directory $root is missing (mount that disk, or give the data up with: rm $usual/$name)";
        elif mine "$usual" && [ -e "$usual/$name" ]; then root=$usual/$name;
        elif [ -n "$known" ] && [ -e "$known" ]; then root=$known;
        elif [ -n "$data" ]; then
            root=$data/coterie-$uid-$name@$(uname -n); [ -e "$root" ] || root=$data/coterie-$uid/$name@$(uname -n);
        else root=$usual/$name; fi;
        if [ ! -e "$root" ]; then
            [ -n "$creates" ] || { say absent; exit 0; };
            above=$root; until [ -d "$above" ]; do above=$(dirname -- "$above"); done;
            above=$(cd -- "$above" 2>/dev/null && pwd -P);
            while [ "${#above}" -gt 1 ]; do
                case $(ls -ld -- "$above") in
                    ????????w[!tT]*) fail "everyone can write to $above, and so replace the node's programs (run chmod +t on it, or choose another directory with --data)";;
                    ?????w???[!tT]*) say warns "a group can write to $above, and so replace the node's programs (avoid that with chmod +t, or another --data)";;
                esac;
                above=$(dirname -- "$above");
            done;
            mkdir -m 700 "$usual" 2>/dev/null;
            [ -n "$data" ] || mine "$usual" || fail "$usual cannot be made, or is not yours (choose a directory with --data)";
            why=$(mkdir -p -m 700 "${root%/*}" 2>&1) || fail "$why (choose another directory with --data)";
            mine "${root%/*}" || fail "${root%/*} is not yours (choose another directory with --data)";
            why=$(mkdir -m 700 "$root" 2>&1) || fail "$why (choose another directory with --data)";
            made=yes; touch "$root/made-by-up";
        fi;
        mine "$root" && [ -f "$root/made-by-up" ] || fail "$root was not made by your coterie up (choose another --name or --data)";
        if [ "$root" != "$usual/$name" ] && mine "$usual"; then link=$usual/$name; ln -sfn "$root" "$link"; fi;
        programs=$root/programs/$digest;
        if [ ! -x "$programs/coterie" ]; then
            [ -d "$root/data" ] || size=$((size + room));
            set -- $(stat -f -c '%b %a %S' -- "$root" 2>/dev/null) 0 0 0;
            [ "$1" -eq 0 ] || [ $(($2 * $3)) -ge "$size" ] ||
                fail "$root has $(($2 * $3 / 1000000)) MB free, and needs $((size / 1000000 + 1)) MB (make room, or choose another directory with --data)";
            unpack=cat; for tool in gzip zstd; do ! command -v $tool >/dev/null || unpack="$tool -dc"; done;
            new=$programs.$$; mkdir -p "$new";
            for file in $files; do
                path=$new/${file%:*}; say needs "${file%:*}" "${unpack% *}"; read -r count || fail "the copy was cut";
                why=$(head -c "$count" | $unpack 2>&1 >"$path") && [ "$(wc -c <"$path")" -eq "${file#*:}" ] ||
                    fail "cannot copy the programs to $root: $why";
                chmod 755 "$path";
            done;
            why=$("$new/coterie" version 2>&1) || fail "programs do not run in $root (choose another directory with --data): $why";
            sync "$new"/* 2>/dev/null; rm -rf -- "$programs"; mv "$new" "$programs"; new=;
        fi;
        COTERIE_SESSION_SHELL=$$ "$programs/coterie" host-session "$root" "$link"; exit
        """#
}
