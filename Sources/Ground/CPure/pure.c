#define _GNU_SOURCE
#include "CPure.h"

#include <arpa/inet.h>
#include <resolv.h>
#include <string.h>
#include <time.h>

const void *pure_find_byte(const void *bytes, uint8_t byte, size_t count) { return memchr(bytes, byte, count); }

const void *pure_find_last_byte(const void *bytes, uint8_t byte, size_t count) { return memrchr(bytes, byte, count); }

int pure_base64_encode(const uint8_t *bytes, size_t count, uint8_t *text, size_t capacity) {
    return b64_ntop(bytes, count, (char *)text, capacity);
}

int pure_base64_decode(const uint8_t *text, uint8_t *bytes, size_t capacity) {
    return b64_pton((const char *)text, bytes, capacity);
}

bool pure_ipv6_parse(const char *text, void *address) { return inet_pton(AF_INET6, text, address) == 1; }

size_t pure_ipv6_text(const void *address, uint8_t *text, size_t capacity) {
    return inet_ntop(AF_INET6, address, (char *)text, (socklen_t)capacity) ? strlen((char *)text) : 0;
}

// If the host's time zone counts leap seconds (TZ=right/UTC), gmtime_r and timegm do so too, and nodes would disagree.
// They are therefore asked only about noon, whose date is the same either way.
static struct tm noon_of(int64_t day) {
    time_t noon = day * 86400 + 43200;
    struct tm parts = {0};
    gmtime_r(&noon, &parts);
    return parts;
}

pure_date pure_date_of_day(int64_t day) {
    struct tm parts = noon_of(day);
    return (pure_date){parts.tm_year + 1900, parts.tm_mon + 1, parts.tm_mday};
}

int64_t pure_day_of_date(pure_date date) {
    struct tm parts = {.tm_year = date.year - 1900, .tm_mon = date.month - 1, .tm_mday = date.day, .tm_hour = 12};
    return timegm(&parts) / 86400;
}

size_t pure_time_text(uint64_t seconds, uint8_t *text, size_t capacity) {
    struct tm parts = noon_of((int64_t)(seconds / 86400));
    parts.tm_hour = seconds / 3600 % 24;
    parts.tm_min = seconds / 60 % 60;
    parts.tm_sec = seconds % 60;
    return strftime((char *)text, capacity, "%Y-%m-%dT%H:%M:%S", &parts);
}
