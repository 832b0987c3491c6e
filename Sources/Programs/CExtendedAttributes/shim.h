// Swift's Glibc module lacks this header.
#include <sys/xattr.h>
