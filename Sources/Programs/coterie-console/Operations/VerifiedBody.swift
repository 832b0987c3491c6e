// A request's body, compared with its `Content-Digest` (RFC 9530) before the end of the body is reported.
import EventLoop
import Model
import Security
import Wire

final class VerifiedBody {
    private let exchange: WebExchange
    private var check: (hasher: ContentHasher, digits: String)?

    init(_ exchange: WebExchange) throws {
        self.exchange = exchange
        guard let header = exchange.request.header("content-digest") else { return }
        let members: [Substring] = header.filter { $0 != " " }.split(separator: ",")
        guard let member = members.first(where: { $0.hasPrefix("sha-256=:") && $0.hasSuffix(":") }),
            let digest = Base64.decode(String(member.dropFirst(9).dropLast())), digest.count == 32
        else { throw CoterieError(.badInput, "Content-Digest needs a SHA-256", hint: "write sha-256=:BASE64:") }
        check = (try ContentHasher(), hexadecimal(digest))
    }

    /// The next piece; empty at the end.
    func read() async throws(CoterieError) -> [UInt8] {
        let piece: [UInt8] = try await exchange.read()
        guard let (hasher, digits) = check else { return piece }
        var isIntact: Bool = await exchange.loop.computing(over: piece.count) {
            (try? hasher.update(piece[...])) != nil
        }
        if piece.isEmpty { (isIntact, check) = ((try? hasher.finish())?.digits == digits, nil) }
        guard isIntact else {
            throw CoterieError(
                .badInput, "the body does not have its Content-Digest",
                hint: "the input changed while it was sent; cancel the job, and submit a new one")
        }
        return piece
    }
}
