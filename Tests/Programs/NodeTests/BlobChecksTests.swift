import EventLoop
import Model
import Protocol
import Testing

@testable import JobStores

@Suite struct BlobChecksTests {
    @Test(arguments: [true, false]) func aHolderRefusesAFlippedBit(hasChecksum: Bool) throws {
        let loop = try EventLoop()
        var accepted: [Int?] = []
        loop.spawn {
            defer { loop.stop() }
            guard var put = try? await ContentRequest.put(naming: Payload(Array(0..<99)), on: loop) else { return }
            if !hasChecksum { put.checksum = nil }
            for bit in [nil] + (0..<8 * 99).map(Optional.some) {
                var bytes = put.bytes
                if let bit { bytes[bit / 8] ^= 1 << (bit % 8) }
                let received = try? ContentRequest(received: put.encoded, attachment: bytes)
                if (try? await received?.checkIntact(on: loop)) != nil { accepted.append(bit) }
            }
        }
        loop.run()
        loop.close()
        #expect(accepted == [nil])
    }
}
