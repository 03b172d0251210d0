# Shared by `dist` and `image`, which both take the arguments BINARY SAMPLES OUT.
# shellcheck shell=bash

fail() {
    echo "$0: $*" >&2
    exit 1
}

# require COMMAND PACKAGE
require() {
    command -v "$1" > /dev/null || fail "$1 is missing; install the package $2"
}

(($# == 3)) || fail "expected three arguments: a weir binary, the directory of the built samples, and an output directory"
[[ -f $1 && -x $1 ]] || fail "$1 is not an executable file"
require strip binutils
binary=$(realpath "$1")
samples=$(realpath "$2")
out=$(realpath -m "$3")
cd "$(dirname "${BASH_SOURCE[0]}")/.." || exit

umask 022
export LC_ALL=C
pattern='^weir ([^ ]+) \(commit ([^ ]+)\)$'
[[ $("$binary" --version) =~ $pattern ]] || fail "$binary does not print weir's version and commit"
version=${BASH_REMATCH[1]}
commit=${BASH_REMATCH[2]}
# shellcheck disable=SC2034 # the callers use it
name=weir-$version-$(rustc --print host-tuple)
# Packaged files carry the commit's time.
SOURCE_DATE_EPOCH=${SOURCE_DATE_EPOCH:-$(git show --no-patch --format=%ct "$commit" 2> /dev/null || date +%s)}
export SOURCE_DATE_EPOCH

mkdir -p "$out"
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

# Debian's own libraries. A compiler that is not Debian's can put its libgcc before them in the search path.
# shellcheck disable=SC2034 # the callers use it
system_libraries=/lib/$(uname -m)-linux-gnu

# The samples that are packaged as components.
COMPONENTS=(json-schema key-sample late-flights)

# Prints the licence of each crate in the binary and the samples, with the notices that the crate includes.
third_party_licences() {
    local crate release licence file
    local tree=(cargo tree --locked --quiet --edges 'normal,no-proc-macro' --prefix none --format '{p} {l}')
    # weir's own crates are those with a path.
    { "${tree[@]}" -p weir -p tenant-lister && "${tree[@]}" --target wasm32-wasip2 "${COMPONENTS[@]/#/--package=}"; } |
        sed -e '/^$/d' -e '/ (\//d' -e 's/ (\*)$//' | sort -u |
        while read -r crate release licence; do
            printf '\n======== %s %s: %s\n\n' "$crate" "$release" "$licence"
            for file in "${CARGO_HOME:-$HOME/.cargo}"/registry/src/*/"$crate-${release#v}"/{,*/}{LICEN[CS]E,license,COPYING,COPYRIGHT,NOTICE}*; do
                if [[ -f $file ]]; then cat "$file"; fi
            done
        done
}

# Installs what every package has below the prefix $1.
install_program() {
    local component
    install -D --strip "$binary" "$1/bin/weir"
    for component in "${COMPONENTS[@]}"; do
        install -D -m 644 -t "$1/lib/weir/samples" "$samples/$component.wasm"
    done
    install -m 644 --strip -t "$1/lib/weir/samples" "$samples/tenant-lister.so"
    install -D -m 644 -t "$1/share/doc/weir" LICENSE
    third_party_licences | gzip -9n > "$1/share/doc/weir/THIRD-PARTY-LICENSES.gz"
}

write_checksums() {
    (cd "$out" && sha256sum weir[-_]* | tee SHA256SUMS)
}
