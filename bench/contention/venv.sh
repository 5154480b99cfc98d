# Sourced by `run` and `check`: installs requirements.txt, and sets `venv` to its environment.
# shellcheck shell=bash
requirements=$(realpath "$(dirname "${BASH_SOURCE[0]}")/requirements.txt")
venv=$(realpath -m "$(dirname "$requirements")/../../target/tools/contention")
if ! cmp --silent "$requirements" "$venv/installed.txt"; then
    echo "installing the peers' clients in $venv" >&2
    python3 -m venv --clear "$venv"
    "$venv/bin/pip" install --quiet --disable-pip-version-check --no-deps -r "$requirements"
    cp "$requirements" "$venv/installed.txt"
fi
