#if !__has_include(<bzlib.h>) || !__has_include(<lzma.h>) || !__has_include(<zlib.h>) || !__has_include(<zstd.h>)
#error "libbz2, liblzma, zlib or libzstd is missing. Run: scripts/install-packages build"
#endif

#include <bzlib.h>
#include <lzma.h>
#include <zlib.h>
#include <zstd.h>
#include <zstd_errors.h>
