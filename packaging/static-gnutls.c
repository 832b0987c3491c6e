// Linked into the static coterie-console only. Debian's libmicrohttpd refers to GnuTLS, which Debian cannot link statically.
// The console ends TLS itself, so the library calls only the first two functions. link-static points all others at the third.
#include <stdlib.h>

int gnutls_global_init(void) { return 0; }
void gnutls_global_deinit(void) {}
void coterie_without_gnutls(void) { abort(); }
