# Functions with which the check scripts of Go and Java run the commands of a README as printed.

# block LANGUAGE N FILE: prints the Nth code block of a language.
block() {
    awk -v fence="\`\`\`$1" -v n="$2" '$0 == fence && !--n { on = 1; next } on && /^```/ { exit } on' "$3"
}

# make_repository DIRECTORY PATH: a git repository with this path of the working tree, on the branch main.
make_repository() {
    mkdir -p "$1"
    tar -C "$(dirname "${BASH_SOURCE[0]}")/../.." -c "$2" LICENSE-MIT LICENSE-APACHE | tar -C "$1" -x
    git -C "$1" init --quiet --initial-branch=main
    git -C "$1" add .
    git -C "$1" -c user.name=check -c user.email=check@example.org commit --quiet -m "Working tree"
}

# run_twice NODE_COMMAND COMMAND: starts the node and two examples, stops the one that leads, and expects a higher
# token from the other. The environment is empty. The ports are fixed, so it uses a network namespace if it may.
run_twice() {
    local isolate=(unshare --map-root-user --net bash -c 'ip link set lo up && exec "$@"' -)
    "${isolate[@]}" true 2>/dev/null || isolate=()
    mkdir -p bin home
    ln -sf "$TENURE_PROGRAM" bin/tenure
    "${isolate[@]}" env -i HOME="$PWD/home" PATH="$PWD/bin:$PATH" \
        bash -ec "$(declare -f await_token hand_over); hand_over \"\$@\"" - "$@"
}

await_token() {
    for _ in {1..600}; do
        grep -so -m1 'token [0-9][0-9]*$' "$1" && return
        sleep 0.1
    done
    echo "timed out waiting for a token in $1:" >&2
    tail ./*.log >&2
    return 1
}

hand_over() {
    trap 'kill -KILL $(jobs -p) 2>/dev/null; wait 2>/dev/null' EXIT
    bash -c "exec $1" >node.log 2>&1 &
    bash -c "exec $2" >first.log 2>&1 &
    local first=$! before after
    before=$(await_token first.log)
    bash -c "exec $2" >second.log 2>&1 &
    kill -TERM "$first"
    after=$(await_token second.log)
    ((${after#token } > ${before#token }))
}
