// Keeps OpenSSL from freeing its state at exit, which can crash a process whose other threads still use it or are just ending.
// The option counts only before the first use of OpenSSL, so it is set before main.
#if !__has_include(<openssl/crypto.h>)
#error "OpenSSL is missing. Run: scripts/install-packages build"
#endif

#include <openssl/crypto.h>

// A weak reference, because some programs link this file but not OpenSSL.
#pragma weak OPENSSL_init_crypto

__attribute__((constructor)) static void keep_openssl_at_exit(void) {
    if (OPENSSL_init_crypto) OPENSSL_init_crypto(OPENSSL_INIT_NO_ATEXIT, NULL);
}
