// Pipelined commands share log entries, and clients cannot tell.
import Model
import Queues
import Testing

@Suite struct PipelineTests {
    private func world(pipelines: Bool) -> SessionWorld {
        var world = SessionWorld()
        world.machine.raiseToLevel2(index: 0)
        world.usesPipelines = pipelines
        return world
    }

    @Test func `a pipelined drain takes one command for each round trip`() {
        var world = world(pipelines: true)
        world.send("A", String(repeating: "put 0 0 60 1\r\nx\r\n", count: 128))
        _ = world.takeText("A")
        world.send("A", String(repeating: "reserve\r\n", count: 64))
        #expect(world.takeText("A") == (1...64).map { "RESERVED \($0) 1\r\nx\r\n" }.joined())
        world.send("A", (1...64).map { "delete \($0)\r\nreserve\r\n" }.joined())
        #expect(world.takeText("A") == (65...128).map { "DELETED\r\nRESERVED \($0) 1\r\nx\r\n" }.joined())
        #expect(world.proposed.count == 3)
    }

    @Test func `failures cost no more than one command each`() {
        var world = world(pipelines: true)
        world.send("A", String(repeating: "delete 9\r\n", count: 50))
        #expect(world.takeText("A") == String(repeating: "NOT_FOUND\r\n", count: 50))
        #expect(world.proposed.count == 51)
    }

    @Test func `a pipeline that the node refuses is sent command by command`() {
        var session = BeanstalkSession(holder: 1)
        session.receive(Array("delete 1\r\nput 0 0 1 0\r\n\r\n".utf8)[...])
        #expect(session.takeActions().count == 1)
        session.complete(1, with: .result(.refused(.busy, "the queues are full")))
        #expect(session.takeActions() == [.command(id: 2, .delete(id: 1, lease: nil), wait: nil)])
    }

    @Test func `a connection that closes during a pipeline may hold jobs`() {
        var session = BeanstalkSession(holder: 1)
        session.receive(Array("reserve\r\nreserve\r\n".utf8)[...])
        session.complete(1, with: .unavailable)
        #expect(session.isClosed && session.mayHoldJobs)
    }

    @Test(arguments: 0..<30) func `random pipelines get the replies of single commands`(seed: UInt64) {
        var source = CommandSource(generator: SeededGenerator(seed: seed))
        var (plain, shared) = (world(pipelines: false), world(pipelines: true))
        if seed % 3 == 0 {
            let limits = QueueCommand.setTube(name: "default", settings: ["max-jobs": "12", "max-attempts": "3"])
            _ = plain.machine.apply(limits, index: 0, now: 0)
            _ = shared.machine.apply(limits, index: 0, now: 0)
        }
        // The test world serves waiters between any two commands. So only one connection at a time sends reserves that wait.
        for round in 0..<80 {
            var text = ""
            for _ in 0...source.number(14) {
                let id = plain.machine.nextID + 2 - min(source.number(12), plain.machine.nextID)
                let commands = [
                    "put \(source.number(3)) \(source.number(4) / 3) 3 1\r\n\(source.number(10))", "put 1 0 3 0\r\n",
                    "reserve-with-timeout 0", "reserve-with-timeout 0", "reserve-with-timeout 1", "delete \(id)",
                    "delete \(id)", "release \(id) 2 \(source.number(2))", "bury \(id) 1", "touch \(id)",
                    ["kick 1", "stats-job \(id)", "use t", "use default", "watch t", "bad"][Int(source.number(6))],
                ]
                text += commands[Int(source.number(UInt64(commands.count)))] + "\r\n"
            }
            let name = source.number(2) == 0 ? "A" : "B"
            plain.send(name, text)
            shared.send(name, text)
            while plain.sessions[name]?.isAtRest == false {
                plain.wait(.seconds(1))
                shared.wait(.seconds(1))
            }
            #expect(shared.takeText(name) == plain.takeText(name), "seed \(seed), round \(round): \(text)")
        }
        #expect(shared.machine.totals == plain.machine.totals)
        #expect(shared.proposed.contains { if case .pipeline = $0 { true } else { false } })
    }
}
