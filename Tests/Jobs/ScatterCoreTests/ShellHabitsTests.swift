// Hints about habits from bash and GNU parallel.
import Model
import ScatterCore
import ShellLines
import Testing

private func warnings(_ leaf: String, _ sharder: ScatterGatherSpec.Sharder = .arguments) -> [String] {
    ScatterGatherSpec(name: "j", leaf: leaf, sharder: sharder).commandWarnings
}

@Suite struct ShellHabitsTests {
    @Test(arguments: ["echo {}", #"gzip "{}""#, "convert '{}' out/{.}.png", "cat in/{}.txt | awk '{print}'", "wc <{}"])
    func aPlaceholderPointsToTheArgument(leaf: String) {
        #expect(warnings(leaf) == [#"{} in the leaf is not replaced (the shard's argument is "$1")"#])
    }

    @Test func withoutAnArgumentItPointsToArgs() {
        #expect(warnings("gzip {}", .lines(1)).first?.contains("--args") == true)
    }

    @Test(arguments: [
        ("[[ $1 == 1 ]] && echo one", "[["), ("if ! [[ -f a ]]; then :; fi", "[["), ("diff <(sort a) b", "<("),
        ("cat <<<$1", "<<<"), ("make &>log", "&>"), (#"sort -t $'\t'"#, "$'"), ("a=(1 2)", "=("),
        ("for i in {1..3}; do :; done", "brace expansion"), ("cp a.{txt,bak}", "brace expansion"),
        (#"echo "${1/a/b}""#, "${1/…}"), ("echo ${1:0:2}", "${1:…}"), ("echo $RANDOM", "$RANDOM"),
        (#"echo "$(source env; id)""#, "source"), ("set -euo pipefail; a | b", "set -o pipefail"),
        ("[ $1 == 1 ]", "== in a test"), (#"echo -e 'a\tb'"#, "echo -e"), ("for ((i=0;i<3;i++)); do :; done", "(("),
    ])
    func bashSyntaxNamesTheShell(leaf: String, construct: String) {
        #expect(ShellHabits(leaf).bashConstruct == construct)
        #expect(warnings(leaf).first?.contains("runs under /bin/sh") == true)
    }

    @Test(arguments: [
        "((cat; date) | sort) | uniq", #"find . -exec wc {} \;"#, "xargs -I{} echo {}",
        "/usr/bin/xargs -I {} sh -c 'echo {}'",
        "awk '{} END {print NR}'",
        "jq '. // {}'", "jq {}", "echo '{}'", #"echo '{"a": {}}'"#, #"curl -d "{}" x"#, #"echo {} >"$1.json""#,
        #"python3 -c 'print("{}".format(1))'"#, "tr -d '{}'", "bash -c '[[ $1 == 1 ]]' bash $1", "grep [[:alpha:]]",
        "grep -E a{2,3}", "grep 'a$' 2>&1", #"echo "a$'" 'b'"#, "echo $(( (1 << 2) + 3 ))", "echo source # [[ <(",
        "echo ${1:-a} ${1##*/} ${1%.*} ${#1} ${x:={}}", "{ a; b; } | (c; (d))", "cat <<E\n[[ {}\nE", "x=$(a) && b",
        #"echo "$(sed "s/a/[[/")""#, "f() { :; }; case $1 in a) f;; esac",
    ])
    func portableCommandsGetNoHint(leaf: String) { #expect(warnings(leaf) + warnings(leaf, .lines(1)) == []) }

    @Test func onlyAPlainShellGetsHintsAboutBash() {
        var spec = ScatterGatherSpec(name: "j", leaf: "[[ 1 ]] && cat {}", sharder: .arguments)
        for (shell, count) in [("/bin/dash", 2), ("bash", 1), ("python3", 0)] {
            spec.shell = shell
            #expect(spec.commandWarnings.count == count, "\(shell)")
        }
    }

    @Test(arguments: [
        (#"echo "a\tb""#, true), (#"x | echo -n 'a\n'"#, true), (#"echo a\\tb"#, true), (#"echo $(echo "\t")"#, true),
        (#"echo -e "a\tb""#, false), (#"echo -E 'a\n'"#, false), (#"echo a\tb "\$x \"" $'\t'"#, false),
        (#"echo "$(printf 'a\tb')" ${x//\t/}"#, false), (#"printf 'a\n'; echo '\.'"#, false),
    ])
    func anEscapeInEchoIsFound(line: String, isFound: Bool) { #expect(ShellHabits(line).hasEscapeInEcho == isFound) }

    @Test func anyTextCanBeScanned() {
        var random = SeededGenerator(seed: 1)
        let letters = Array(#"$({[\'"`)}]<>&|=# a1:é"# + "\n")
        for _ in 0..<3_000 {
            let line = String(
                (0..<Int.random(in: 0...12, using: &random)).compactMap { _ in letters.randomElement(using: &random) })
            #expect(warnings(line).count <= 2)
            #expect(ShellLine(line).checkVariables.count == 2)
        }
        #expect(warnings(String(repeating: "\"$(", count: 30_000)) == [])
    }
}
