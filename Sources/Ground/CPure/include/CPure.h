// The functions of the C library that pure targets may call: each result depends only on the arguments. The library's own
// headers would bring its clocks and files along.
#ifndef COTERIE_PURE_H
#define COTERIE_PURE_H
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#pragma clang assume_nonnull begin

/// memchr and memrchr.
const void *_Nullable pure_find_byte(const void *bytes, uint8_t byte, size_t count);
const void *_Nullable pure_find_last_byte(const void *bytes, uint8_t byte, size_t count);

/// b64_ntop and b64_pton. They return the length of their output, or -1. Texts end with a zero byte.
int pure_base64_encode(const uint8_t *bytes, size_t count, uint8_t *_Nullable text, size_t capacity);
int pure_base64_decode(const uint8_t *text, uint8_t *bytes, size_t capacity);

/// inet_pton and inet_ntop for the 16 bytes of an IPv6 address. `pure_ipv6_text` returns the length of the text.
bool pure_ipv6_parse(const char *text, void *address);
size_t pure_ipv6_text(const void *address, uint8_t *_Nullable text, size_t capacity);

typedef struct {
    int year, month, day;
} pure_date;

/// gmtime_r and timegm for days since 1970.
pure_date pure_date_of_day(int64_t day);
int64_t pure_day_of_date(pure_date date);

/// strftime for seconds since 1970, as `2026-01-02T03:04:05` in UTC. Returns the length of the text.
size_t pure_time_text(uint64_t seconds, uint8_t *_Nullable text, size_t capacity);

#pragma clang assume_nonnull end
#endif
