// Settings of Swift Testing for the whole test program, which a package cannot pass to plain `swift test`.
#include <stdlib.h>

__attribute__((constructor)) static void set_test_defaults(void) {
    // Tests that count descriptors, handle signals or start processes disturb each other.
    setenv("SWT_EXPERIMENTAL_MAXIMUM_PARALLELIZATION_WIDTH", "1", 0);
    // Simulated nodes throw and catch so many errors that a backtrace for each would take half of their time.
    setenv("SWT_SWIFT_ERROR_BACKTRACING_ENABLED", "0", 0);
}
