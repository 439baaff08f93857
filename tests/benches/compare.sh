#!/usr/bin/env bash
# Runs one benchmark on COMMIT and on HEAD, and prints their figures side by side.
#
# Both commits are built in temporary clones. The benchmark itself is always that of HEAD, so it
# may be newer than COMMIT. A benchmark has to keep two conventions:
#
# - It builds and measures the checkout that the variable BENCH_TREE names.
# - It prints each figure to standard output as a line `NAME: NUMBER UNIT`. The name has no colon
#   or bar, and a remark in parentheses may follow the unit.
set -euo pipefail
export LC_NUMERIC=C
root=$(cd "$(dirname "$0")/../.." && pwd)

# Prints the names of HEAD's benchmarks: NAME.sh and NAME.rs in any folder `benches`.
benchmarks() {
    git -C "$root" ls-tree -r --name-only HEAD |
        sed -nE 's,^.*/benches/([a-z_]+)[.](sh|rs)$,\1,p' | grep -vx compare
}

usage() {
    cat <<END
Usage: compare.sh [--together] COMMIT BENCHMARK [ARGUMENT...]

Benchmarks: $(benchmarks | xargs)
Options:
  --together   Run both sides at the same time. Use this for CPU times, and never for latencies.
END
}

refuse() {
    { echo "compare.sh: $1"; usage; } >&2
    exit 2
}

is_together=false
case ${1-} in
-h | --help) usage; exit ;;
--together) is_together=true; shift ;;
esac
[[ ${1-} != -* ]] || refuse "unknown option $1"
(($# >= 2)) || refuse "name a commit and a benchmark"
declare -A commits
commits[old]=$(git -C "$root" rev-parse -q --verify --short=8 "$1^{commit}") ||
    refuse "this repository has no commit $1"
commits[new]=$(git -C "$root" rev-parse --short=8 HEAD)
benchmark=$2
arguments=("${@:3}")
[[ $benchmark =~ ^[a-z_]+$ ]] && grep -qx "$benchmark" <<<"$(benchmarks)" ||
    refuse "HEAD has no benchmark $benchmark"
git -C "$root" diff --quiet HEAD || echo "compare.sh: uncommitted changes are not measured" >&2

folder=$(mktemp -d)
running=()
clean_up() {
    for job in "${running[@]}"; do
        kill -- -"$job" 2>/dev/null || true
    done
    wait
    rm -rf "$folder"
}
trap clean_up EXIT
for side in old new; do
    git -c init.defaultBranch=main clone -q --no-checkout "$root" "$folder/$side"
    git -C "$folder/$side" checkout -q --detach "${commits[$side]}"
done

# Each clone has its own target folder, or the two builds would replace each other.
unset CARGO_TARGET_DIR
cd "$folder/new"
if [[ -f tests/benches/$benchmark.sh ]]; then
    command=("tests/benches/$benchmark.sh")
else
    cargo bench -q --workspace --bench "$benchmark" --no-run
    command=(cargo bench -q --workspace --bench "$benchmark" --)
fi

# Runs the benchmark on one side, shows its output as it comes, and keeps its exit status.
run() {
    local status=0
    BENCH_TREE=$folder/$1 "${command[@]}" "${arguments[@]}" | tee "$folder/$1.out" |
        while IFS= read -r line; do echo "[${commits[$1]}] $line" >&2; done || status=$?
    echo "$status" >"$folder/$1.status"
}

for side in old new; do
    # Job control gives the job a process group, so that an interruption leaves no process behind.
    set -m
    run "$side" </dev/null &
    running+=($!)
    set +m
    $is_together || wait
done
wait
running=()

awk -v old="${commits[old]}" -v new="${commits[new]}" '
    /^[^:|]+: ([0-9]+([.][0-9]+)?|inf)( |$)/ {
        name = substr($0, 1, index($0, ":") - 1)
        figure = substr($0, length(name) + 3)
        sub(/ [(].*/, "", figure)
        if (!((name, "old") in figures || (name, "new") in figures)) names[++count] = name
        figures[name, side] = figure
        if (length(name) > width) width = length(name)
    }
    END {
        if (count == 0) {
            print "compare.sh: the benchmark printed no figure" >"/dev/stderr"
            exit 1
        }
        row = "| %-" width "s | %18s | %18s | %5s |\n"
        printf row, "", old, new, "ratio"
        print "|---|--:|--:|--:|"
        for (at = 1; at <= count; at++) {
            before = figures[names[at], "old"]
            after = figures[names[at], "new"]
            has_ratio = before ~ /^[0-9]/ && after ~ /^[0-9]/ && before + 0 > 0
            printf row, names[at], before, after, has_ratio ? sprintf("%.2f", after / before) : ""
        }
    }' side=old "$folder/old.out" side=new "$folder/new.out" && result=0 || result=1

for side in old new; do
    status=$(<"$folder/$side.status")
    if ((status != 0)); then
        echo "compare.sh: $benchmark FAILED on ${commits[$side]}, with exit status $status" >&2
        result=1
    fi
done
exit "$result"
