# Reads the leading options of a package's `check`, and removes them from its arguments.
#
#   --lint   only lint and build
#   --test   only test what --lint has built
#   --full   also install the package in each of the README's ways, and try other systems and framework versions
# shellcheck disable=SC2034 # The checks read these.
{
    with_lints=true with_tests=true is_full=false
    while :; do
        case ${1-} in
        --lint) with_tests=false ;;
        --test) with_lints=false ;;
        --full) is_full=true ;;
        *) break ;;
        esac
        shift
    done
}
