#!/usr/bin/env bash
# Builds a package outside the checkout that depends on Coterie by git URL, and runs the manual's scatter job with it.
#
#   scripts/check swift-client [DIRECTORY]     the directory of the coterie program (default: COTERIE_BINARIES, or .build/release)
#
# It uses the working tree, with its uncommitted changes. Pods must be able to run here.
set -euo pipefail
case ${1:-} in -h | --help) sed -n '2,6p' "$0" | cut -c3-; exit ;; esac
root=$(cd "$(dirname "$0")/../../.." && pwd)
coterie=$(realpath "${1:-${COTERIE_BINARIES:-$root/.build/release}}")/coterie
work=$(mktemp -d)
export XDG_STATE_HOME=$work/state
unset COTERIE_ADDRESS COTERIE_CLUSTER
trap '"$coterie" down >/dev/null 2>&1 || true; rm -rf "$work"' EXIT

git init -q --bare --initial-branch main "$work/coterie.git"
snapshot=(git -C "$root" --git-dir "$work/coterie.git" --work-tree "$root" -c user.name=check -c user.email=check@localhost -c commit.gpgSign=false)
"${snapshot[@]}" add --all
"${snapshot[@]}" commit -q --no-verify -m 'The working tree'
# SwiftPM is stricter with a version than with a branch.
"${snapshot[@]}" tag --no-sign 1.0.0
mkdir -p "$work/user/Sources/user"
cat >"$work/user/Package.swift" <<EOF
// swift-tools-version: 6.2
import PackageDescription

let package = Package(
    name: "user", dependencies: [.package(url: "file://$work/coterie.git", from: "1.0.0")],
    targets: [.executableTarget(name: "user", dependencies: [.product(name: "CoterieClient", package: "coterie")])])
EOF
# The first Swift block under this heading.
awk '/^## Scatter jobs/ { section = 1 } section && /^```$/ { exit } block { print } section && /^```swift/ { block = 1 }' \
    "$root/docs/guides/swift-client.md" >"$work/user/Sources/user/main.swift"
cd "$work/user"
swift build --product user
"$coterie" up --detach --name swift-client-check >/dev/null
diff <(printf 'shard %s\n' '0: 4' '1: 9' '2: 16') <(timeout 120 .build/debug/user || echo "exit code $?")
echo "a package that depends on Coterie by git URL ran a job"
