"""scripts/up builds into a log and scripts/test on the terminal. The second must find the first one's work done."""

import shlex
import subprocess
import tempfile
import unittest
from pathlib import Path

BUILD = [str(Path(__file__).resolve().parents[2] / "scripts/lib/swift-build"), "-c", "release"]
MANIFEST = """// swift-tools-version: 6.2
import PackageDescription
let package = Package(name: "small", targets: [.target(name: "Small", path: "Small")])
"""


class ReleaseBuild(unittest.TestCase):
    def test_a_terminal_compiles_nothing_again(self):
        with tempfile.TemporaryDirectory() as directory:
            def output(words):
                return subprocess.check_output(words, cwd=directory, stdin=subprocess.DEVNULL, stderr=subprocess.STDOUT, text=True)

            Path(directory, "Package.swift").write_text(MANIFEST)
            Path(directory, "Small").mkdir()
            Path(directory, "Small/small.swift").write_text("public let answer = 1\n")
            self.assertIn("Compiling Small", output(BUILD))
            # Another environment makes SwiftPM plan the build again.
            on_terminal = output(["env", "TERM=xterm", "OTHER=1", "script", "-qec", shlex.join(BUILD), "/dev/null"])
            self.assertIn("Build complete", on_terminal)
            self.assertNotIn("Compiling Small", on_terminal)


if __name__ == "__main__":
    unittest.main()
