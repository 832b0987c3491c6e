#if !__has_include(<yaml.h>)
#error "libyaml is missing. Run: scripts/install-packages build"
#endif

#include <yaml.h>
