// Computes CRC32C checksums, with the processor's own instruction where available.
#include "coterie_crc32c.h"

#include <string.h>

// Tables for eight bytes at a time (slice-by-8), computed once at the start.
static uint32_t table[8][256];

__attribute__((constructor)) static void make_tables(void) {
    for (uint32_t i = 0; i < 256; i++) {
        uint32_t c = i;
        for (int bit = 0; bit < 8; bit++) c = (c >> 1) ^ (0x82f63b78u & (0u - (c & 1)));
        table[0][i] = c;
    }
    for (uint32_t i = 0; i < 256; i++)
        for (int k = 1; k < 8; k++) table[k][i] = (table[k - 1][i] >> 8) ^ table[0][table[k - 1][i] & 0xff];
}

static uint32_t by_table(uint32_t c, const unsigned char *p, size_t n) {
    while (n >= 8) {
        uint32_t low, high;
        memcpy(&low, p, 4);
        memcpy(&high, p + 4, 4);
        low ^= c;
        c = table[7][low & 0xff] ^ table[6][(low >> 8) & 0xff] ^ table[5][(low >> 16) & 0xff] ^ table[4][low >> 24] ^
            table[3][high & 0xff] ^ table[2][(high >> 8) & 0xff] ^ table[1][(high >> 16) & 0xff] ^ table[0][high >> 24];
        p += 8;
        n -= 8;
    }
    while (n--) c = (c >> 8) ^ table[0][(c ^ *p++) & 0xff];
    return c;
}

#if defined(__x86_64__)
__attribute__((target("sse4.2"))) static uint32_t by_hardware(uint32_t crc, const unsigned char *p, size_t n) {
    uint64_t c = crc;
    while (n >= 8) {
        uint64_t word;
        memcpy(&word, p, 8);
        c = __builtin_ia32_crc32di(c, word);
        p += 8;
        n -= 8;
    }
    uint32_t rest = (uint32_t)c;
    while (n--) rest = __builtin_ia32_crc32qi(rest, *p++);
    return rest;
}

__attribute__((target("sse4.2"))) static uint32_t thirds_by_hardware(const unsigned char *p, size_t n) {
    size_t third = n / 24 * 8;
    uint64_t a = ~0u, b = ~0u, c = ~0u;
    for (size_t i = 0; i < third; i += 8) {
        uint64_t words[3];
        for (int k = 0; k < 3; k++) memcpy(&words[k], p + k * third + i, 8);
        a = __builtin_ia32_crc32di(a, words[0]);
        b = __builtin_ia32_crc32di(b, words[1]);
        c = __builtin_ia32_crc32di(c, words[2]);
    }
    return (uint32_t)(a + 3 * b) + 5 * by_hardware((uint32_t)c, p + 3 * third, n - 3 * third);
}
#endif

uint32_t coterie_crc32c(uint32_t crc, const void *bytes, size_t count) {
    if (count == 0) return crc;
#if defined(__x86_64__)
    if (__builtin_cpu_supports("sse4.2")) return ~by_hardware(~crc, bytes, count);
#endif
    return ~by_table(~crc, bytes, count);
}

uint32_t coterie_crc32c_thirds(const void *bytes, size_t count) {
#if defined(__x86_64__)
    if (count > 0 && __builtin_cpu_supports("sse4.2")) return thirds_by_hardware(bytes, count);
#endif
    return coterie_crc32c(0, bytes, count);
}
