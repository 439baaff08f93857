#!/usr/bin/env bash
# Lints every shell, Python and JavaScript script of the repository, except for those that
# .ci/unlinted-scripts.txt lists. Needs shellcheck, and what install.sh needs.
set -euo pipefail
installed=$("$(dirname "$0")/install.sh")
cd "$(dirname "$0")/../.."

# usage: scripts ENDINGS INTERPRETERS
# Lists the files that have one of the endings, and those without any whose first line names one of
# the interpreters. It does not ask git, which an archive of the sources lacks.
scripts() {
    local file line ending="\\.($1)$" interpreter="^#!.*[/ ]($2)( |$)"
    {
        find . -maxdepth 1 -type f -printf '%P\n'
        find .ci .github src models tests \( -name target -o -name node_modules \) -prune -o \
            -type f -print
    } | grep -vxFf .ci/unlinted-scripts.txt | sort | while IFS= read -r file; do
        line=
        [[ ${file##*/} == *.* ]] || IFS= read -r line <"$file" || true
        if [[ $file =~ $ending || $line =~ $interpreter ]]; then
            echo "$file"
        fi
    done
}

mapfile -t shell < <(scripts 'sh|bash' 'sh|bash')
mapfile -t python < <(scripts py 'python3?')
mapfile -t javascript < <(scripts 'js|mjs|cjs' node)

status=0
shellcheck "${shell[@]}" || status=1

ruff=$installed/python/bin/ruff
"$ruff" check --no-cache --quiet "${python[@]}" || status=1
"$ruff" format --no-cache --quiet --diff --line-length 100 "${python[@]}" || status=1
for script in "${python[@]}"; do
    # A test needs no types.
    [[ ${script##*/} != test_* && $script != tests/redis-clients/* ]] || continue
    # One at a time, since two scripts may have the same name. What a script imports may lack types.
    PYTHONPATH=$installed/python python3 -m mypy --cache-dir "$installed/mypy" --no-error-summary \
        --strict --follow-imports silent --allow-untyped-calls --ignore-missing-imports \
        "$script" || status=1
done

"$installed/node_modules/.bin/eslint" --config "$installed/eslint.config.js" --max-warnings 0 \
    "${javascript[@]}" || status=1

echo "linted: ${#shell[@]} shell, ${#python[@]} Python, ${#javascript[@]} JavaScript"
exit "$status"
