// Linked into static programs only. A static glibc still loads the modules that /etc/nsswitch.conf names, and those of an
// image belong to another C library. Use only the built-in sources: the files in /etc, and DNS.
#include <nss.h>

__attribute__((constructor)) static void use_built_in_name_services(void) {
    __nss_configure_lookup("hosts", "files dns");
    __nss_configure_lookup("passwd", "files");
    __nss_configure_lookup("group", "files");
}
