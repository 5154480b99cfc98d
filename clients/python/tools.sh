# Sourced by the checks: puts the tools of tools.txt on PATH, and sets `out` to where things are built.
# shellcheck shell=bash
tools_list=$(realpath "$(dirname "${BASH_SOURCE[0]}")/tools.txt")
out=$(realpath -m "$(dirname "$tools_list")/../../target/clients/python")
export PYTHONPYCACHEPREFIX=$out/bytecode RUFF_CACHE_DIR=$out/ruff PIP_DISABLE_PIP_VERSION_CHECK=1
unset PYTHONPATH PYTHONDONTWRITEBYTECODE "${!TENURE_HTTP@}"
mkdir -p "$out"
(
    flock 9
    oldest_list=${tools_list%.txt}-oldest.txt
    cat "$tools_list" "$oldest_list" | cmp --silent - "$out/tools/installed.txt" && exit
    python3 -m venv --clear "$out/tools"
    "$out/tools/bin/pip" install --quiet --no-compile --no-deps -r "$tools_list"
    "$out/tools/bin/pip" install --quiet --no-compile --no-deps --target "$out/tools/oldest" -r "$oldest_list"
    # An empty environment builds the package with this, without a registry.
    "$out/tools/bin/pip" download --quiet --dest "$out/wheels" "$(grep ^flit_core "$tools_list")"
    cat "$tools_list" "$oldest_list" >"$out/tools/installed.txt"
) 9>"$out/lock"
PATH=$out/tools/bin:$PATH
