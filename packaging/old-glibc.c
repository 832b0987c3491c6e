// Linked into coterie-init and coterie-unpack, so that they run on glibc 2.28 although they are built with a newer one. They cannot be
// static, because they load the host's libslirp and its name services. scripts/lib/wheel.py checks that nothing newer is left.
#define _GNU_SOURCE
#include <fcntl.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

#if defined(__x86_64__)
#define FIRST "GLIBC_2.2.5"
#elif defined(__aarch64__)
#define FIRST "GLIBC_2.17"
#else
#error "name the first version of glibc on this architecture"
#endif

// These became functions in 2.33. On 64-bit systems, their structure is the kernel's.
int fstatat(int directory, const char *path, struct stat *info, int flags) { return (int)syscall(SYS_newfstatat, directory, path, info, flags); }
int stat(const char *path, struct stat *info) { return fstatat(AT_FDCWD, path, info, 0); }
int lstat(const char *path, struct stat *info) { return fstatat(AT_FDCWD, path, info, AT_SYMLINK_NOFOLLOW); }
int fstat(int file, struct stat *info) { return (int)syscall(SYS_fstat, file, info); }
int mknod(const char *path, mode_t mode, dev_t device) { return (int)syscall(SYS_mknodat, AT_FDCWD, path, mode, (unsigned)device); }

// These got new versions in 2.34. Before that, the first two were in libdl.
typedef int Main(int, char **, char **);
void *first_dlopen(const char *, int);
void *first_dlsym(void *, const char *);
int first_start_main(Main *, int, char **, Main *, void (*)(void), void (*)(void), void *);
__asm__(".symver first_dlopen, dlopen@" FIRST);
__asm__(".symver first_dlsym, dlsym@" FIRST);
__asm__(".symver first_start_main, __libc_start_main@" FIRST);

void *__wrap_dlopen(const char *name, int flags) { return first_dlopen(name, flags); }
void *__wrap_dlsym(void *library, const char *name) { return first_dlsym(library, name); }

// The old start expects the program to run its own constructors.
static int construct(int count, char **arguments, char **environment) {
    extern void (*__init_array_start[])(int, char **, char **), (*__init_array_end[])(int, char **, char **);
    for (long i = 0; i < __init_array_end - __init_array_start; i++) __init_array_start[i](count, arguments, environment);
    return 0;
}

int __wrap___libc_start_main(Main *main, int count, char **arguments, Main *init, void (*end)(void), void (*loader_end)(void), void *stack) {
    return first_start_main(main, count, arguments, init ? init : construct, end, loader_end, stack);
}
