#if !__has_include(<uv.h>)
#error "libuv is missing. Run: scripts/install-packages build"
#endif

#include <uv.h>
