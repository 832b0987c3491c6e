// Issues lease tokens and job ids. Clients read both from JSON and send them back, so both must stay below 2^53, up to
// which a double is exact.
//
// Below feature level 2 a token is the command's position in the log, shifted by 16 bits, and so exceeds 2^53 after 33
// million entries or one restore. From level 2 on, tokens come from a counter.
import Model

extension QueueMachine {
    /// How many tokens and job ids are skipped after a restore from a backup, because the cluster may have issued that
    /// many after the backup was made. The range below 2^53 has room for at least 2,048 restores.
    private static let tokenGap: UInt64 = 1 << 40
    private static let idGap: UInt64 = 1 << 32

    /// Switches to the rules of feature level 2. `index` is the position of the command that raised the level.
    ///
    /// The token counter starts above all earlier tokens, if at least a quarter of the range below 2^53 is then left.
    /// Otherwise it starts in the middle of that range, so new tokens are lower than the old ones. Outstanding tokens
    /// keep working either way, because tokens are only compared for equality.
    public mutating func raiseToLevel2(index: UInt64) {
        guard !isAtLevel2 else { return }
        isAtLevel2 = true
        lastToken = index < (QueueLimits.tokenBound / 4 * 3) >> 16 ? (index + 1) << 16 : QueueLimits.tokenBound / 2
    }

    /// Called after a restore or recovery. Skips the ids and tokens that the lost part of the log may have issued.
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
