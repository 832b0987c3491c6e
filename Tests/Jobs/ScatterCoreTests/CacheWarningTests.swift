// Paths of the host in the commands and the grid of a job with the cache.
import Model
import ScatterCore
import Testing

private func warnings(_ leaf: String, _ change: (inout ScatterGatherSpec) -> Void = { _ in }) -> [String] {
    var spec = ScatterGatherSpec(name: "j", leaf: leaf, sharder: .arguments)
    spec.cache = true
    change(&spec)
    return spec.commandWarnings
}

@Suite struct CacheWarningTests {
    @Test(arguments: [
        "cat /data/a /data/b", "wc </data/a", #"cat "/data/$1""#, "/usr/bin/tool --ref=/data/ref", "cd /data && ls",
        #"python3 -c 'open("/data/a")'"#,
    ])
    func aPathIsReportedOnce(leaf: String) {
        #expect(warnings(leaf).map { $0.hasPrefix("the leaf names \"/data") } == [true])
        #expect(warnings(leaf) { $0.cache = false }.isEmpty && warnings(leaf) { $0.image = "box:1" }.isEmpty)
    }

    @Test(arguments: [
        "od /dev/urandom >/tmp/x", #"cat "$d"/data/a $d/data/b ./data/c"#, "curl http://host/data/a", "expr 4 / 2",
        "sed '/note/d; s/a/b/'", "awk '/two words/ || $1 ~ /x/ {print $1 /2/ 3}'", "grep '/'",
        "sed 's/,/ /g'", "sed 's/ /x/g'", "sed 's/a/<&>/g'",
    ])
    func otherSlashesAreNot(leaf: String) { #expect(warnings(leaf).isEmpty) }

    @Test func aHostsProgramIsNoDataToShip() {
        #expect(warnings("/home/ada/envs/study/bin/python sim.py").isEmpty)
        #expect(warnings("/home/ada/bin/tool /data/a").map { $0.hasPrefix("the leaf names \"/data") } == [true])
    }

    @Test func theSetupAndTheGridCountToo() {
        #expect(warnings("true") { $0.setup = "cp /data/a ." }.first?.hasPrefix("the setup names") == true)
        #expect(warnings("true") { $0.grid = ["n=1..2", "f=a,/data/a"] }.first?.hasPrefix("the grid names") == true)
    }
}
