# Remembers each part's last result for `tests/run --resume`. A result is the part's record (see summary.py) with a header.
# shellcheck shell=bash

# Prints a hash of the files that git tracks or would track, including uncommitted changes. Fails outside a checkout.
hash_files() {
    local paths
    mapfile -d '' paths < <(git ls-files -z --cached --others --exclude-standard 2>/dev/null | sort -zu)
    [[ ${#paths[@]} -gt 0 ]] || return 1

    # The error for a deleted file also counts.
    { stat -c %a -- "${paths[@]}" || true; sha256sum -- "${paths[@]}" || true; } 2>&1 | sha256sum | cut -c1-16
}

# Sets `commit`, `files` and `options`, which together determine what this run tests.
identify_run() {
    commit=$(git describe --always --dirty --exclude='*' 2>/dev/null) || commit=unknown
    files=$(hash_files) || files=unknown

    # A variable may name a program, which can be replaced under the same path.
    local name
    options=$(
        echo "$seeds/$seed"
        for name in "${!VIPWARD@}"; do
            echo "$name=${!name}"
            [[ ! -f ${!name} ]] || sha256sum "${!name}"
        done
    )
    options=$(sha256sum <<<"$options" | cut -c1-16)
}

# save_result PART RESULT. If the files have changed since the run began, nobody knows which of them the part has tested.
save_result() {
    local tested=$files
    [[ $(hash_files) == "$files" ]] || tested=unknown

    printf '@result %s\n@inputs %s %s\n@commit %s\n' "$2" "$tested" "$options" "$commit" |
        cat - "$records/$1" >"$results/.$1"
    mv "$results/.$1" "$results/$1"
}

has_passed() {
    [[ $files != unknown && -e $results/$1 ]] &&
        [[ $(head -n 2 "$results/$1") == "@result passed"$'\n'"@inputs $files $options" ]]
}

# Adds the parts that have passed to `resumed`. Their earlier records count in the summary.
resume_parts() {
    local part
    for part in "${ci_parts[@]}" "${other_stages[@]}"; do
        if among "$part" "${parts[@]}" && has_passed "$part"; then
            resumed+=("$part")
            cp "$results/$part" "$records/$part"
        fi
    done
}
