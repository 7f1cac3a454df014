# The parts of tests/run and their prerequisites. Part NAME is the function part_NAME, which reports its results with
# `check`, `count` and `skip`.
# shellcheck shell=bash

# --- prerequisites --------------------------------------------------------------------------

# need COMMAND PACKAGE...: makes sure that COMMAND is there, by apt where that is possible.
need() {
    local command=$1
    shift
    command -v "$command" >/dev/null && return 0
    if [[ $EUID -ne 0 ]] || ! command -v apt-get >/dev/null; then
        echo "   $command is missing: install $* (automatic installation requires root on Debian or Ubuntu)"
        return 1
    fi
    echo "   $command is missing: installing $*"
    apt_install "$@" || { apt-get update -q && apt_install "$@"; } || true
    command -v "$command" >/dev/null || {
        echo "   $command is still missing after apt-get install $*"
        return 1
    }
}

apt_install() {
    DEBIAN_FRONTEND=noninteractive apt-get install -yq --no-install-recommends \
        -o DPkg::Lock::Timeout=300 "$@"
}

need_rust() {
    command -v cargo >/dev/null || PATH=$PATH:${CARGO_HOME:-${HOME:-/root}/.cargo}/bin
    command -v cargo >/dev/null || {
        echo "Rust is missing. Install it from https://rustup.rs:"
        echo "  curl --proto '=https' --tlsv1.2 -sSf https://sh.rustup.rs | sh -s -- -y"
        return 1
    }
    need cc gcc libc6-dev # Links, and builds the C of the TLS library.
}

# The tools that many parts use, and that a minimal Debian lacks. Each entry is COMMAND:PACKAGE.
need_basics() {
    local tool code=0
    for tool in update-ca-certificates:ca-certificates curl:curl git:git ip:iproute2 pkill:procps mkfs.ext4:e2fsprogs; do
        need "${tool%:*}" "${tool#*:}" || code=1
    done

    python3 -c 'import ensurepip' 2>/dev/null || apt_install python3-venv || { apt-get update -q && apt_install python3-venv; } || code=1
    return "$code"
}

# The only prerequisite of a full run that Debian does not package.
need_micromamba() {
    command -v micromamba >/dev/null || [[ -n ${VIPWARD_PROVIDER_MIRROR:-} ]] || {
        echo "micromamba is missing. The tests use it to install Terraform, its AWS provider, Python 3.13 and MinIO."
        echo "Put it in PATH: https://mamba.readthedocs.io/en/latest/installation/micromamba-installation.html"
        return 1
    }
}

need_actionlint() {
    local tools
    tools=$(realpath "$target")/actionlint
    PATH=$PATH:$tools/bin
    command -v actionlint >/dev/null ||
        { command -v micromamba >/dev/null && micromamba create -qy -p "$tools" -c conda-forge actionlint=1.7.12; }
}

# conda-forge's build where micromamba is available, because compiling it takes minutes.
need_cargo_deny() {
    local tools version=0.19.0
    tools=$(realpath "$target")/cargo-deny
    PATH=$PATH:$tools/bin
    command -v cargo-deny >/dev/null ||
        { command -v micromamba >/dev/null && micromamba create -qy -p "$tools" -c conda-forge "cargo-deny=$version"; } ||
        cargo install -q --locked --root "$tools" "cargo-deny@$version"
}

# Ruff and mypy, in an environment of their own.
python_tools() {
    local venv=$target/python packages=(ruff==0.17.8 mypy==2.5.0)
    [[ $(cat "$venv/packages" 2>/dev/null) == "${packages[*]}" ]] && return 0
    python3 -m venv --clear "$venv" && "$venv/bin/pip" install -q --disable-pip-version-check "${packages[@]}" &&
        echo "${packages[*]}" >"$venv/packages"
}

need_package_tools() { need dh debhelper && need debootstrap debootstrap && need systemd-nspawn systemd-container; }

# With RUSTC, that compiler must already have the standard library for arm64.
need_arm_tools() {
    local tools
    tools=$(realpath "$target")/zig
    PATH=$tools/bin:$PATH
    need dh debhelper && python3 -m venv "$tools" && pip install -q cargo-zigbuild==0.24.1 ziglang==0.17.1 &&
        { [[ -n ${RUSTC:-} ]] || rustup target add aarch64-unknown-linux-gnu; }
}

need_acceptance_tools() { need_package_tools && need ssh openssh-client && need nft nftables && need shellcheck shellcheck; }

need_procedure_tools() {
    need_acceptance_tools && need ansible-playbook ansible-core && need chromium chromium && need chromedriver chromium-driver
}

need_lint_tools() { need_cargo_deny && need_actionlint && need shellcheck shellcheck && python_tools; }

# Continues after an error, and fails at the end.
install_prerequisites() {
    local part code=0
    for part in "${parts[@]}"; do
        case $part in
        alibaba | arbiter | keepalived | lab | lvs | recipes | terraform) "tests/$part/run" --prepare ;;
        docs) tests/docs/alerts --prepare ;;
        package-build) need_package_tools && package/test --prepare ;;
        chaos) need_package_tools && tests/chaos/run --prepare ;;
        acceptance | acceptance-aws-script) need_acceptance_tools && tests/acceptance/run --prepare ;;
        esac || { echo "   FAILED: the preparation of $part"; code=1; }
    done
    return "$code"
}

# --- helpers --------------------------------------------------------------------------------

# Always the whole workspace: with -p, cargo selects other features and rebuilds the dependencies.
cargo_test() { RUST_TEST_THREADS=$(nproc) cargo test --no-fail-fast "$@"; }

# Lets rustc's allocator use huge pages for the rest of this part, which speeds up the AWS SDK's large crates.
use_huge_pages() { export MALLOC_CONF=thp:always,metadata_thp:always; }

shellcheck_all() {
    local scripts
    mapfile -t scripts < <(
        find . \( -name target -o -name .git \) -prune -o -type f -perm -u+x \
            -exec awk '/^#!.*[\/ ](ba)?sh$/ { print FILENAME } { nextfile }' {} +
    )
    shellcheck --external-sources --check-sourced "${scripts[@]}"
}

# A borrow of a watch channel is a read lock until the end of the statement. A second one deadlocks with a waiting sender.
no_nested_borrows() {
    local code=0
    grep -rPzl --include='*.rs' '(?<![\w.])([\w.]+)\.borrow\(\)[^;{}]*\1\.borrow\(\)' src crates || code=$?
    [[ $code -eq 1 ]]
}

# Builds the binary unless VIPWARD_BUILT names one, and passes it to the suites.
build_program() {
    [[ -n ${VIPWARD_BUILT:-} ]] || cargo build || check "cargo build" false
    export VIPWARD=${VIPWARD_BUILT:-$target/debug/vipward}
}

# prepared RUNNER: installs a suite's prerequisites, or reports the suite as skipped.
prepared() {
    local reason
    # Parts that run in parallel may share a runner, whose preparation must not run twice at once.
    reason=$(flock --close "$records/.${1//\//-}" "$1" --prepare) && return 0
    skip "$1" "${reason:---prepare failed}"
    return 1
}

# suite RUNNER [ARGUMENT...]
suite() {
    prepared "$1" || return 0
    build_program
    count "$@"
}

# Builds the shipped binary, and passes it to the suites.
build_shipped_program() {
    cargo build --release || check "cargo build --release" false
    export VIPWARD_BUILT=$target/release/vipward
}

# except WORD... -- COMMAND...: runs a release check without the cases that contain these words, because CI runs them.
except() {
    local words=()
    while [[ $1 != -- ]]; do
        words+=("$1")
        shift
    done
    shift
    VIPWARD_EXCEPT=$(printf '%s\n' "${words[@]}") "$@"
}

# --- the cases that CI takes from the release checks ------------------------------------------

# A missed release, a bridged failure, a drain and a hang, each on a site that differs from Debian's default, behind a
# firewall; and maintenance without `seamless`.
readonly ci_chaos=("--require="{bridge,quarantine,draining,stall,advice} 838 399 2942 81 37)
readonly ci_connections=(survive_a_switchover who_is_bridged between_requests)
readonly ci_habit="is rewritten while"
readonly ci_discovery=nginx+directory
readonly ci_busy_site=nginx+one-vip+deploy
readonly ci_sensitive_site=haproxy+connection-limit
readonly ci_supplied_checks=nginx+stopped
readonly ci_diversion=refused
readonly ci_differential=(nginx+abrupt-restart haproxy+graceful-restart-without-streams)
readonly ci_lvs_nftables="first command serves"
readonly ci_lvs=("director dies: with sync" "table: with sync" cleanup "managed services" "file that init writes" "non-local address" "loop waits" "silent server")

# --- the parts ------------------------------------------------------------------------------

# Builds once for all parts, and installs their prerequisites meanwhile. The stripped copy is half the size to package
# and to load into the guest.
part_build() {
    install_prerequisites >"$logs/prerequisites.log" 2>&1 &
    local installation=$!

    use_huge_pages
    rm -f "$target/tested/vipward"
    check "cargo test --no-run" cargo_test --no-run
    install -Ds "$target/debug/vipward" "$target/tested/vipward"
    wait "$installation" || true # Each part repeats its own preparation, and reports its errors.
}

part_lints() {
    use_huge_pages
    if cargo fmt --version >/dev/null 2>&1; then
        check "cargo fmt" cargo fmt --all --check
    else
        skip "cargo fmt" "not installed (rustup component add rustfmt)"
    fi
    # A target directory of their own, so that they can run during the build.
    if cargo clippy --version >/dev/null 2>&1; then
        check "clippy" cargo clippy --all-targets --target-dir "$target/lints" -- -D warnings
    else
        skip "clippy" "not installed (rustup component add clippy)"
    fi
    check "no statement borrows a watch channel twice" no_nested_borrows

    # With the same features, rustdoc reuses the checked crates. The feature hides no item.
    local with_mutations=(--features mutations --target-dir "$target/lints")
    check "mutations" cargo check --bin vipward "${with_mutations[@]}"
    check "rustdoc" env RUSTDOCFLAGS=-Dwarnings cargo doc --no-deps --document-private-items "${with_mutations[@]}"

    if need_cargo_deny; then
        check "cargo deny" cargo deny check licenses sources
    else
        skip "cargo deny" "not installed (cargo install --locked cargo-deny)"
    fi
    if need shellcheck shellcheck; then
        check "shellcheck" shellcheck_all
    else
        skip "shellcheck" "not installed"
    fi
    if need_actionlint; then
        check "actionlint" actionlint .github/workflows/*.yml
    else
        skip "actionlint" "not installed (put actionlint or micromamba in PATH)"
    fi
    if python_tools; then
        check "ruff" "$target/python/bin/ruff" check .
        check "ruff format" "$target/python/bin/ruff" format --check .
        check "mypy" "$target/python/bin/mypy" --cache-dir "$target/python/mypy"
    else
        skip "the Python lints" "cannot create the Python environment (see above)"
    fi
}

part_unit() {
    # Whether a file is loaded is asked of real balancers. They are only run by the tests.
    need nginx nginx-light || skip "the tests with nginx" "not installed"
    need haproxy haproxy || skip "the tests with HAProxy" "not installed"
    # What a file of keepalived's means is asked of keepalived, in a network namespace of its own.
    need keepalived keepalived || skip "the comparison with keepalived's parser" "not installed"
    need ethtool ethtool || skip "the test with ethtool" "not installed"
    need nft nftables || skip "the tests with nftables" "not installed"
    local path selection=()
    for path in crates/*/tests/*.rs; do
        [[ $path == crates/core/* ]] || selection+=(--test "$(basename "$path" .rs)")
    done
    count cargo_test --lib --bins --examples "${selection[@]}"
    check "the examples in doc comments" cargo_test --doc # There may be none.
}

part_core() {
    local path name selection=()
    for path in crates/core/tests/*.rs crates/core/tests/*/main.rs; do
        [[ -e $path ]] || continue
        name=${path#crates/core/tests/}
        name=${name%/main.rs}
        name=${name%.rs}
        [[ $name == simulation ]] || selection+=(--test "$name")
    done
    count cargo_test "${selection[@]}"
}

part_simulation() {
    record @seeds
    [[ -z $seed ]] || export VIPWARD_SEED=$seed
    VIPWARD_SEEDS=${seeds:-$default_seeds} count cargo_test --test simulation -- --nocapture
}

part_binary() {
    # They mostly wait, for elections and for deadlines.
    count env "RUST_TEST_THREADS=$(($(nproc) * 2))" cargo test --no-fail-fast --test binary -- --skip demo --skip _in_time
}

# The demo's lease is 300 ms, and the other tests judge a duration, so nothing else runs beside them.
part_binary-alone() { count cargo_test --test binary -- demo _in_time; }

part_fuzz() { count tests/fuzz/run 4000; }

part_fuzz-all() { count tests/fuzz/run; }

part_runner() { count python3 -B -m unittest discover -s tests/runner; }

part_lab-unit() { count python3 -B -m unittest discover -s tests/lab; }

part_chaos-unit() { count python3 -B -m unittest discover -s tests/chaos -t tests; }

part_installed-unit() { count python3 -B -m unittest discover -s tests/installed; }

part_acceptance-unit() { count python3 -B -m unittest discover -s tests/acceptance; }

part_docs() {
    build_program
    count tests/docs/run
    suite tests/docs/alerts
}

part_terraform() {
    count python3 -B -m unittest discover -s tests/terraform
    suite tests/terraform/run
}

# apply_examples [EXAMPLE...]
apply_examples() {
    prepared tests/terraform/run || return 0
    if [[ $EUID -ne 0 ]]; then # The daemons must not touch this machine's addresses.
        skip "applying the examples" "dropping the daemons' capabilities requires root"
    elif localstack/run install; then
        build_program
        count tests/terraform/apply "$@"
    else
        skip "applying the examples" "cannot install LocalStack (see above)"
    fi
}

part_terraform-apply() { apply_examples self-healing minimal; }

# CI applies `minimal`, and terraform-recipes applies `active-active`.
part_terraform-all() {
    local examples
    mapfile -t examples < <(find terraform/examples -mindepth 1 -maxdepth 1 -type d ! -name minimal ! -name active-active -printf '%f\n' | sort)
    apply_examples recipes "${examples[@]}"
}

part_package-build() {
    need_package_tools || { skip "package/build" "required tools are missing (see above)"; return; }
    prepared package/test || return 0
    build_program
    check "package/build" package/build
}

part_package() {
    prepared package/test || return 0
    count package/test
}

part_package-all() {
    prepared package/test && prepared tests/terraform/run || return 0
    build_program
    among terraform "${parts[@]}" || count tests/terraform/run # Renders the user data.
    count package/test --release
}

part_installed-first-hour() {
    prepared package/test || return 0
    count tests/installed/new_user.py elastic-ip+witness
}

part_installed-first-hour-all() {
    prepared package/test || return 0
    count tests/installed/new_user.py lan elastic-ip+arbiter secondary-ip+{witness,arbiter}
}

# chaos ARGUMENT...
chaos() {
    need_package_tools || { skip "the chaos suite" "required tools are missing (see above)"; return; }
    prepared package/test || return 0
    build_program
    count tests/chaos/run "$@"
}

part_chaos() { chaos --at-once 2 "${ci_chaos[@]}"; }

part_connections-short() { suite tests/connections/run "${ci_connections[@]}"; }

part_installed-short() {
    prepared package/test || return 0
    build_program
    count tests/installed/consistency.py "$ci_habit"
    count tests/installed/discovery.py "$VIPWARD" "$ci_discovery"
    count tests/installed/busy_site.py "$ci_busy_site"
    count tests/installed/sensitive_sites.py "$ci_sensitive_site"
    count tests/installed/supplied_checks.py "$ci_supplied_checks"
    count tests/installed/diversions.py "$ci_diversion"
    count tests/installed/differential.py "${ci_differential[@]}"
}

part_chaos-seeds() { chaos --first 675340884 --count 100; }

part_chaos-debian-13() { VIPWARD_DEBIAN=trixie chaos --count 24; }

part_chaos-sabotage() { chaos --sabotage; }

part_chaos-differential() { chaos --differential; }

part_installed-habits() {
    prepared package/test || return 0
    except "$ci_habit" -- count tests/installed/consistency.py
    count tests/installed/upkeep.py
    build_program
    except "$ci_discovery" -- count tests/installed/discovery.py "$VIPWARD"
}

part_installed-busy-site() {
    need_package_tools || { skip "the busy site" "required tools are missing (see above)"; return; }
    prepared package/test || return 0
    build_program
    except "$ci_busy_site" -- count tests/installed/busy_site.py
    except "$ci_sensitive_site" -- count tests/installed/sensitive_sites.py
    count tests/installed/site_changes.py
    except "$ci_supplied_checks" -- count tests/installed/supplied_checks.py
    except "$ci_diversion" -- count tests/installed/diversions.py
    count tests/installed/renewals.py
}

part_installed-differential() {
    need_package_tools || { skip "the differential suite" "required tools are missing (see above)"; return; }
    prepared package/test || return 0
    build_program
    except "${ci_differential[@]}" -- count tests/installed/differential.py
}

part_installed-drills() {
    need_package_tools || { skip "the drills" "required tools are missing (see above)"; return; }
    prepared package/test || return 0
    build_program
    # One at a time, because the `busy` drill would delay the other cluster's observer.
    count tests/installed/drills.py pair
    count tests/installed/drills.py active-active
}

part_installed-month() {
    prepared package/test || return 0
    count tests/installed/month.py
}

part_installed-advice() {
    prepared package/test || return 0
    count tests/installed/advice.py
}

# sync_cases [ARGUMENT...]
sync_cases() {
    need_package_tools || { skip "vipward sync" "required tools are missing (see above)"; return; }
    prepared package/test || return 0
    build_program
    count python3 tests/sync "$@"
}

part_sync() { sync_cases; }

# The release check repeats these cases, because its other cases build on them.
part_sync-short() { sync_cases haproxy --first 4; }

part_procedures() {
    need_procedure_tools || { skip "the procedures" "required tools are missing (see above)"; return; }
    prepared package/test || return 0
    build_program
    count python3 tests/procedures
}

part_terraform-recipes() {
    prepared package/test && prepared tests/terraform/run || return 0
    build_program
    count tests/terraform/readme.py
    count tests/terraform/localstack_guide.py
    localstack/run install
    count tests/terraform/apply active-active --dns
    among terraform "${parts[@]}" || count tests/terraform/run # Renders the user data.
    count tests/procedures/healing.py
}

part_installed-rollout() {
    need ansible-playbook ansible-core openssh-client || { skip "the playbook" "Ansible is missing (see above)"; return; }
    if need ansible-lint ansible-lint; then
        check "ansible-lint" env LC_ALL=C.UTF-8 ansible-lint --offline --strict config/roles/vipward config/rollout.yml
    else
        skip "ansible-lint" "not installed"
    fi

    prepared package/test || return 0
    count tests/installed/rollout.py
    count tests/installed/role.py
    count tests/installed/role_rpm.py
    build_program
    count tests/installed/role_lvs.py
}

# acceptance [ARGUMENT...]
acceptance() {
    need_acceptance_tools || { skip "the acceptance run" "required tools are missing (see above)"; return; }
    prepared tests/acceptance/run || return 0
    count tests/acceptance/run "$@"
}

part_acceptance() { acceptance; }

part_acceptance-aws-script() {
    acceptance the_script_prepares_a_live_site the_script_reverses_a_swap_that_an_allow_list_breaks
}

part_acceptance-swap() { acceptance --swap; }

part_acceptance-live-site() {
    prepared tests/arbiter/run || return 0
    acceptance --live-site
}

part_acceptance-full() { acceptance --full; }

part_acceptance-rollout() { acceptance --rollout; }

part_terraform-upgrade() { suite tests/terraform/upgrade.py; }

part_arbiter() { suite tests/arbiter/run; }

part_lab() { suite tests/lab/run --at-once "$labs" --alone skip; }

part_lab-alone() { suite tests/lab/run --alone only --directory "$logs/lab-alone"; }

part_lvs() { suite tests/lvs/run nftables "$ci_lvs_nftables"; }

# A whole cluster shares one CPU under User-Mode Linux, and stops while the guest reads a file from a busy disk. The
# cases that judge a duration run only here and in lvs-all.
part_lvs-alone() { suite tests/lvs/run "${ci_lvs[@]}"; }

part_lvs-all() { suite tests/lvs/run --except "${ci_lvs[@]}"; }

part_lvs-nftables() {
    build_previous_release || return 0
    suite tests/lvs/run nftables --except "$ci_lvs_nftables"
}

part_connections() { except "${ci_connections[@]}" -- suite tests/connections/run; }

part_connections-kernels() { suite tests/connections/run --guest; }

part_package-arm() {
    need_arm_tools || { skip "the arm64 package" "required tools are missing (see above)"; return; }
    build_program
    check "package/build arm64" package/build arm64
    count package/test-arm "$target"/package/*_arm64.deb
}

part_keepalived() { suite tests/keepalived/run; }

part_alibaba() { suite tests/alibaba/run; }

part_recipes() {
    prepared tests/recipes/run || return 0
    build_program
    count tests/recipes/run
    check "the certbot recipe" tests/recipes/certbot
}

# --- the release checks ---------------------------------------------------------------------

part_mutations() { count tests/mutations/run; }

part_lab-mutations() {
    prepared tests/lab/run || return 0
    count tests/lab/teeth
}

# simulate FIRST
simulate() {
    record "@seeds $1"
    VIPWARD_FIRST=$1 VIPWARD_SEEDS=${seeds:-20000} count cargo_test --test simulation -- --nocapture
}

part_simulation-seeds() { simulate 2945287706; }

part_lab-durations() {
    build_shipped_program
    suite tests/lab/run --alone skip --directory "$logs/lab-durations"
}

part_chaos-durations() {
    build_shipped_program
    chaos --at-once 1 "${ci_chaos[@]}"
}

part_core-operators() { VIPWARD_DEPTH=4 count cargo_test --test rules operator_actions; }

part_unit-noise() { VIPWARD_WEEKS=52 count cargo_test --lib weeks_of_noise; }

# Builds the previous release unless VIPWARD_PREVIOUS names its binary, and passes it to the suites.
build_previous_release() {
    VIPWARD_PREVIOUS=${VIPWARD_PREVIOUS:-$(tests/runner/previous-release)} && export VIPWARD_PREVIOUS && return 0
    check "building the previous release" false
    return 1
}

part_lab-upgrade() {
    prepared tests/lab/run || return 0
    ! among lab-durations "${parts[@]}" || build_shipped_program
    build_previous_release || return 0
    suite tests/lab/run "from the previous release" --directory "$logs/lab-upgrade"
}

part_installed-upgrade() {
    prepared package/test && build_previous_release || return 0
    build_program
    count tests/installed/upgrade.py
}

# --- the searches for new faults, which run only if they are named --------------------------

# Prints the first seed of a search.
fresh_seed() {
    local first=${VIPWARD_FIRST:-$((1000000000 + SRANDOM))}
    echo "   to repeat this run: VIPWARD_FIRST=$first tests/run $part${seeds:+ --seeds $seeds}" >&2
    echo "$first"
}

part_simulation-fresh() { simulate "$(fresh_seed)"; }

part_chaos-fresh() { chaos --first "$(fresh_seed)" --count 100; }
