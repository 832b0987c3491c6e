/// Kinds of ``Wire/Frame`` on a stream, for all roles. Every connection begins with `hello`, answered by `welcome` or
/// `refused`. The role in the hello decides which kinds may follow.
public enum FrameKind: UInt8, Sendable, CaseIterable {
    // Handshake.
    case hello = 1
    case welcome = 2
    case refused = 3

    // Client or pod to node (`request`, `cancel`), and back. A channel number tells parallel requests apart.
    case request = 10
    case response = 11
    /// One item of a watch. More follow until `end`.
    case item = 12
    case end = 13
    case cancel = 14
    /// Says in words what a watch has missed, because its reader fell behind.
    case missed = 15

    // Raw byte streams to named services. After `connected` the connection carries plain bytes instead of frames.
    case dial = 20
    case listen = 21
    case incoming = 22
    case accept = 23
    case connected = 24

    // Node to node.
    case raft = 40
    case forward = 41
    case forwarded = 42
    case readIndex = 43
    case readIndexReply = 44
    case pushPull = 45
    case bootstrapAsk = 46
    // Kind 47 is unused and was never sent.
    /// The sender stops on purpose, so the end of the stream is no evidence of a crash.
    case goodbye = 48
    case forwardAdmin = 49
    /// The client of a forwarded command no longer waits for it.
    case forwardCancel = 50
    /// Tells a node that an operator has removed it. Sent when that node still takes part in Raft.
    case removed = 51
    /// A message of the gossip, for a member that datagrams may not reach.
    case gossip = 52
    /// Asks whether the process at the other end of a stream still runs. Answered at once by `present`.
    case presenceAsk = 53
    case present = 54
    /// Which process led each of the last terms, see `TermLeaders`.
    case termLeaders = 55
    /// `traceAsk` requests a trace of the next command that the sender forwards, and `trace` is the answer. Earlier
    /// releases ignore both frames.
    case traceAsk = 56
    case trace = 57
    /// One node asks another for its clocks, see `VoterClocks` and `RealClock`.
    case clockAsk = 58
    case clock = 59
}
