/* Linked into the static x86-64 program. A static glibc still loads the modules that the host's
 * nsswitch.conf names, and some, such as libnss_systemd, crash it. So use only the built-in ones,
 * as musl does on arm64. */

#include <nss.h>

__attribute__((constructor)) static void use_built_in_name_services(void) {
    __nss_configure_lookup("passwd", "files");
    __nss_configure_lookup("group", "files");
    __nss_configure_lookup("hosts", "files dns");
    __nss_configure_lookup("services", "files");
}
