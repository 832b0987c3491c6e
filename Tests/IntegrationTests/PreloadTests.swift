// Sites preload libraries into every program, to track or redirect what it does.
import TestSupport
import Testing

extension Integration {
    @Suite struct Preloading {
        @Test func argumentsSurviveALibraryThatAddsAVariable() async throws {
            try await withBench { bench in
                let source = try bench.file(
                    "site.c",
                    """
                    #include <stdlib.h>
                    __attribute__((constructor)) static void mark(void) { setenv("SITE_MARK", "1", 1); }

                    """)
                let library = bench.directory + "/site.so"
                let compiled = try await bench.run(
                    program: try #require(Programs.find("gcc")), ["-shared", "-fPIC", "-o", library, source])
                try #require(compiled.code == 0, "\(compiled)")
                let preloaded = try await bench.run(["--json", "version"], extra: ["LD_PRELOAD": library])
                #expect(preloaded.stdout == (try await bench.run(["--json", "version"])).stdout)
            }
        }
    }
}
