import Model
import Testing
import Transport

@Suite struct ConfirmationTests {
    @Test func theCountOutgrowsItsChannelNumber() {
        var confirmations = Confirmations()
        #expect(confirmations.take(channel: 0) == nil)
        #expect(confirmations.take(channel: Confirmations.channel(confirming: 0)) == 0)
        for gibibytes in 1...9 {
            #expect(confirmations.take(channel: Confirmations.channel(confirming: gibibytes << 30 + 1)) == 1 << 30)
        }
        #expect(confirmations.bytes == 9 << 30)
    }

    @Test func theWindowIsWhatTheLastSecondHasCarried() {
        var window = UploadWindow()
        let least = window.room(now: .zero)
        #expect(least > Confirmations.stepBytes)
        window.sent(least)
        #expect(window.room(now: .zero + .seconds(60)) == 0)
        window.sent(4 << 20)
        window.confirmed(4 << 20, now: .zero + .seconds(60))
        #expect(window.room(now: .zero + .seconds(61)) == 4 << 20 - least)
        #expect(window.room(now: .zero + .seconds(62)) == 0)
        window.sent(1 << 30)
        window.confirmed(1 << 30 + least, now: .zero + .seconds(62))
        #expect(window.room(now: .zero + .seconds(62)) == 32 << 20)
    }
}
