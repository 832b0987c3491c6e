import Testing

@testable import Ambassador

struct RedisSlotTests {
    private var slots = RedisSlots()
    private var outgoing: [UInt8] = []
    private var now = ""

    private mutating func ask(isRead: Bool = true, mayWrite: Bool = false) -> UInt64 {
        var slot = RedisSlot()
        slot.isRead = isRead
        slot.mayWrite = mayWrite
        slot.request = Array("request")[...]
        return slots.append(slot, to: nil, isReplica: isRead)
    }

    private mutating func reply(_ text: String, to number: UInt64, isLast: Bool = true) {
        Array(text).withUnsafeBytes { slots.take($0, for: number, isLast: isLast, into: &outgoing) }
        if isLast {
            slots.leaveReplica(number)
            slots.complete(number)
        }
    }

    /// What the client gets now.
    private mutating func released() -> String {
        let goesOn = slots.release(into: &outgoing)
        #expect(goesOn)
        defer { outgoing = [] }
        return String(decoding: outgoing, as: UTF8.self)
    }

    @Test mutating func `replies leave in the order of the requests`() {
        let (first, second, third) = (ask(), ask(isRead: false, mayWrite: true), ask())
        reply("+c", to: third)
        reply("+b", to: second)
        now = released()
        #expect(now == "" && slots.heldBytes == 4 && slots.replicaReads == 1)
        reply("+a", to: first)
        now = released()
        #expect(now == "+a+b+c")
        #expect(slots.isEmpty && slots.heldBytes == 0 && slots.writes == 0 && slots.replicaReads == 0)
        slots.append(answer: Array("+own"))
        now = released()
        #expect(now == "+own")
    }

    @Test mutating func `a reply to a read can be forgotten until a part of it has left`() {
        let read = ask()
        reply("$9\r\nhalf", to: read, isLast: false)
        now = released()
        #expect(now == "" && !slots[read].hasLeft)
        slots.forgetReply(read)
        reply("$3\r\nnew\r\n", to: read)
        now = released()
        #expect(now == "$3\r\nnew\r\n")
        let write = ask(isRead: false)
        reply("$9\r\nhalf", to: write, isLast: false)
        now = released()
        #expect(now == "$9\r\nhalf" && slots[write].hasLeft)
    }

    @Test mutating func `a reply that comes after the client was given up is not awaited`() {
        let (lost, late) = (ask(isRead: false, mayWrite: true), ask())
        slots[lost].isFatal = true
        let goesOn = slots.release(into: &outgoing)
        #expect(!goesOn)
        slots.removeAll()
        #expect(!slots.contains(lost) && !slots.contains(late))
        let next = ask()
        #expect(slots.contains(next) && !slots.contains(lost) && !slots.contains(late))
    }
}
