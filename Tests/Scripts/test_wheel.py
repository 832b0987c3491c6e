"""The licences in the metadata of the programs' wheel."""

import pytest
from wheel import licence_expression

RULE = "=" * 100


def notices(*sources):
    return "".join(f"\n{RULE}\n{source} (= 1.0-1)\n  lib.a in coterie-static\n{RULE}\n\ntext\n" for source in sources)


def test_the_expression_has_the_licence_of_every_linked_library():
    assert licence_expression(notices("glibc", "zlib", "libseccomp", "acl", "gcc-12")).split(" AND ") == [
        "Apache-2.0", "Apache-2.0 WITH Swift-exception", "GPL-3.0-or-later WITH GCC-exception-3.1", "LGPL-2.1-only", "LGPL-2.1-or-later", "Zlib"]


def test_a_library_of_unknown_licence_stops_the_build():
    with pytest.raises(SystemExit, match="libnew"):
        licence_expression(notices("glibc", "libnew"))
