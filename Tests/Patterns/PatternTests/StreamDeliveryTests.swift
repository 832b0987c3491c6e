// What the log sidecar makes of each kind of TCP server, on virtual time.
import Model
import Testing

@testable import Sidecar

@Suite struct StreamDeliveryTests {
    /// How a server treats a connection. Times are in tenths of a second.
    private struct Behavior {
        var reads: Bool = true
        var answersAfter: Int? = 1
        var closesAtAge: Int?
        var error: String?
        var probe: StreamDelivery.Server = .ordinary
    }

    /// A pod that writes one line a second, and its server.
    private struct Rig {
        var server: Behavior
        var delivery: StreamDelivery
        /// How often the server has read each line.
        var reads: [Int] = []
        var delivered: [Int] = []
        var stored: [Int] = []
        var halfCloses: Int = 0
        var probes: Int = 0
        var connection: (behavior: Behavior, end: Int)?
        private var next: Int = 0
        private var time: Int = 0

        init(_ server: Behavior, hasStore: Bool = true) {
            self.server = server
            delivery = StreamDelivery(hasStore: hasStore, grace: .seconds(5), seed: 1)
            perform([.connect])
        }

        var failure: String? { delivery.failure(now: now) }
        var hasDeliveredAll: Bool { delivered == Array(reads.indices) && !reads.contains(0) }
        private var now: MonotonicTime { .zero + .milliseconds(Int64(time) * 100) }
        private var settled: Int { delivered.count + stored.count }

        mutating func run(seconds: Int, writes: Bool = true, lineBytes: Int = 100) {
            for _ in 0..<seconds * 10 {
                if writes, time % 10 == 0 { reads.append(0) }
                while next < reads.count, delivery.isReady {
                    perform(delivery.sent(bytes: lineBytes, now: now))
                    if connection?.behavior.reads == true { reads[next] += 1 }
                    next += 1
                }
                time += 1
                delivery.observe(unacknowledged: 0)
                if let connection, time >= connection.end {
                    perform(delivery.ended(error: connection.behavior.error, now: now))
                }
                perform(delivery.tick(now: now))
            }
        }

        private mutating func perform(_ actions: [StreamDelivery.Action]) {
            for action in actions {
                switch action {
                case .connect:
                    connection = (server, server.closesAtAge.map { time + $0 } ?? .max)
                    perform(delivery.connected(now: now))
                case .halfClose:
                    halfCloses += 1
                    if let delay = connection?.behavior.answersAfter { connection?.end = time + delay }
                case .close, .abandon: connection = nil
                case .probe:
                    probes += 1
                    delivery.probed(server.probe)
                case .delivered(let count): delivered += settled..<settled + count
                case .giveUp(let count): stored += settled..<settled + count
                case .resend: next = settled
                case .prompt, .report: break
                }
            }
        }
    }

    @Test func aHealthyServerGetsEachLineOnceAndNoConnectionFromASilentPod() {
        var rig = Rig(Behavior())
        rig.run(seconds: 600)
        rig.run(seconds: 30, writes: false)
        #expect(rig.hasDeliveredAll && rig.reads.max() == 1 && rig.failure == nil)
        #expect(rig.probes == 1 && rig.halfCloses < 30 && rig.connection == nil)
    }

    @Test(arguments: [1, 10, 20, 30, 40, 50, 60, 80, 100, 150, 200])
    func linesWaitForTheServerOfABalancer(closesAtAge: Int) {
        var rig = Rig(Behavior(reads: false, answersAfter: nil, closesAtAge: closesAtAge))
        rig.run(seconds: 200)
        #expect(rig.delivered.isEmpty && rig.failure != nil)
        rig.server = Behavior()
        rig.run(seconds: 100, writes: false)
        #expect(rig.hasDeliveredAll && rig.reads.max() == 1 && rig.failure == nil)
    }

    @Test(arguments: [1, 30, 300, 600, nil])
    func linesThatAreNeverConfirmedAreSentThreeTimesAndStored(closesAtAge: Int?) {
        var rig = Rig(Behavior(answersAfter: nil, closesAtAge: closesAtAge))
        rig.run(seconds: 10)
        rig.run(seconds: 900, writes: false)
        #expect(rig.delivered.isEmpty && rig.stored == Array(0..<10) && rig.reads.max() == 3)
    }

    @Test func linesThatAreWrittenDuringTheLastAttemptAreNotGivenUp() {
        var rig = Rig(Behavior(answersAfter: nil))
        rig.run(seconds: 900)
        #expect(!rig.stored.isEmpty && rig.reads.max() == 4)
    }

    @Test func theLinesOfAForgottenConnectionAreSentAgain() {
        var rig = Rig(Behavior())
        rig.run(seconds: 30)
        rig.connection?.behavior = Behavior(reads: false, answersAfter: nil)
        rig.run(seconds: 30)
        rig.run(seconds: 30, writes: false)
        #expect(rig.hasDeliveredAll && rig.reads.max() == 2)
    }

    @Test(arguments: [20, 100, nil], [nil, "reset"])
    func aServerThatClosesEarlyOrByAResetStillConfirms(closesAtAge: Int?, error: String?) {
        var rig = Rig(Behavior(closesAtAge: closesAtAge, error: error))
        rig.run(seconds: 600)
        rig.run(seconds: 60, writes: false)
        #expect(rig.hasDeliveredAll && rig.reads.reduce(0, +) < 750)
    }

    @Test func aServerGetsTimeToReadABacklog() {
        var rig = Rig(Behavior(answersAfter: 200))
        rig.run(seconds: 10, lineBytes: StreamDelivery.bufferBytes / 8)
        #expect(rig.delivered == [0, 1])
        rig.run(seconds: 60, writes: false)
        #expect(rig.hasDeliveredAll && rig.reads.max() == 1)
    }

    @Test func aSingleConnectionIsHalfClosedOnlyAtTheEnd() {
        var rig = Rig(Behavior(probe: .singleConnection))
        rig.run(seconds: 100)
        #expect(rig.halfCloses == 0 && rig.delivered.count == 71 && rig.failure == nil)
        rig.delivery.sentAll()
        rig.run(seconds: 1, writes: false)
        #expect(rig.hasDeliveredAll && rig.reads.max() == 1)
    }

    @Test(arguments: [true, false]) func aServerThatNeverClosesGetsEachLineOnce(hasStore: Bool) {
        var rig = Rig(Behavior(answersAfter: nil, probe: .unresponsive), hasStore: hasStore)
        rig.run(seconds: 600)
        #expect(Set(rig.reads) == [1] && rig.halfCloses == 1 && rig.failure != nil)
        rig.delivery.sentAll()
        rig.run(seconds: 4, writes: false)
        #expect(rig.delivered.count == (hasStore ? 0 : 600))
    }
}
