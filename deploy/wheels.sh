#!/usr/bin/env bash
# `make wheels`: into dist/ go the sources, a pure wheel, and a wheel with the compiled codec for each
# supported Python and each processor that there is a compiler for. The arguments are the folder
# with uv and, optionally, a folder to use instead of dist/.
set -euo pipefail
uv=$1/uv
out=${2:-dist}
scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT
# pyenv keeps interpreters that are not on the path.
for folder in "${PYENV_ROOT:-$HOME/.pyenv}"/versions/*/bin; do PATH=$PATH:$folder; done

STREAMLOG_NO_EXTENSIONS=1 "$uv" build --quiet --python "$1/python" --out-dir "$out"

for version in $(grep -oP 'Python :: \K3\.\d+' pyproject.toml); do
  if ! python=$("$uv" python find --system --no-python-downloads "$version" 2>/dev/null); then
    echo "left out: Python $version is not installed"
    continue
  fi
  # Both are little-endian with 64 bits, so the headers of this machine's Python fit both.
  for machine in x86_64 aarch64; do
    compiler=$machine-linux-gnu-gcc
    if [[ $machine == "$(uname -m)" ]]; then compiler=cc; fi
    if ! command -v "$compiler" >/dev/null; then
      echo "left out: Python $version on $machine needs $compiler"
      continue
    fi
    built=$scratch/$version-$machine
    "$uv" run --quiet --no-project --isolated --python "$python" --with hatchling \
      env CC="$compiler" _PYTHON_HOST_PLATFORM="linux-$machine" STREAMLOG_NO_EXTENSIONS= \
      python -c 'import sys, hatchling.build as b; b.build_wheel(sys.argv[1])' "$built"
    # Where it did not compile, the build has said why.
    compgen -G "$built/*_$machine.whl" >/dev/null || continue
    # auditwheel gives it the manylinux tags that the symbols it uses allow.
    "$uv" tool run --quiet --python "$1/python" --with patchelf auditwheel@6.8.2 \
      repair --wheel-dir "$out" "$built"/*.whl 2>"$scratch/log" || { cat "$scratch/log" >&2; exit 1; }
  done
done
ls -1 "$out"
