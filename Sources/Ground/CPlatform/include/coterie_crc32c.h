// CRC32C (Castagnoli, reflected, RFC 3720 appendix B.4). Uses SSE4.2 if the processor has it, otherwise tables
// (slice-by-8).
#ifndef COTERIE_CRC32C_H
#define COTERIE_CRC32C_H
#include <stddef.h>
#include <stdint.h>

/// Returns the checksum of all bytes so far. `crc` is the checksum of the preceding bytes, 0 if there are none.
uint32_t coterie_crc32c(uint32_t crc, const void *_Nullable bytes, size_t count);

/// A faster checksum that combines the CRC32Cs of the three thirds of the bytes. The CPU computes the three in
/// parallel, in a third of the time. The result depends on the CPU, so use it only within one process.
uint32_t coterie_crc32c_thirds(const void *_Nullable bytes, size_t count);

#endif
