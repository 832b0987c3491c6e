import Testing

@testable import PatternKit

@Suite struct MemoryWatchTests {
    @Test func findsTheCountInBothVersionsOfControlGroups() {
        let first = MemoryWatch.eventFiles(groups: "5:cpu:/\n4:memory:/a:b/c-leaf\n0::/\n").first
        #expect(first == "/sys/fs/cgroup/memory/a:b/c-leaf/memory.oom_control")
        #expect(MemoryWatch.eventFiles(groups: "0::/p/c-leaf\n").first == "/sys/fs/cgroup/p/c-leaf/memory.events")
        #expect(MemoryWatch.kills(in: ArraySlice("oom_kill_disable 1\nunder_oom 0\noom_kill 3\n".utf8)) == 3)
        #expect(MemoryWatch.kills(in: ArraySlice("max 12\noom 1\noom_kill 2\noom_group_kill 7\n".utf8)) == 2)
    }
}
