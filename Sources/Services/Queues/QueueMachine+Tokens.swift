// Lease tokens and job ids, which clients send back and so must survive JSON: both stay below 2^53.
//
// Below feature level 2 a token is the command's position in the log, shifted by 16 bits, which passes 2^53 after 33
// million entries or one restore. From level 2 on, tokens are counted.
import Model

extension QueueMachine {
    /// What a restore skips, because the lost history may have issued that many. Allows 2,048 restores at least.
    private static let tokenGap: UInt64 = 1 << 40
    private static let idGap: UInt64 = 1 << 32

    /// Switches to the rules of feature level 2. `index` is the position of the command that raised the level.
    ///
    /// Tokens continue above all earlier ones if that leaves a quarter of the range. Otherwise they step down once, to
    /// the middle of the range. Outstanding tokens keep working either way, because tokens are only compared for equality.
    public mutating func raiseToLevel2(index: UInt64) {
        guard !isAtLevel2 else { return }
        isAtLevel2 = true
        lastToken = index < (QueueLimits.tokenBound / 4 * 3) >> 16 ? (index + 1) << 16 : QueueLimits.tokenBound / 2
    }

    /// A new history begins with this state. It issues no id or token again that the lost one may have issued.
    public mutating func skipLostHistory() {
        nextID += QueueMachine.idGap
        if isAtLevel2 { lastToken += QueueMachine.tokenGap }
    }

    mutating func takeToken(index: UInt64, position: Int) -> UInt64 {
        guard isAtLevel2 else { return index << 16 | UInt64(position) }
        lastToken += 1
        return lastToken
    }
}
