name: compilers
description: Installs GCC 16 and clang-tidy 22 on Linux, for the tests and `make lint`. Both use the system's libraries.
runs:
  using: composite
  steps:
    - uses: mamba-org/setup-micromamba@v3
      with:
        init-shell: none
    - shell: bash
      run: |
        machine=$(uname -m) bin=$RUNNER_TEMP/compilers/bin
        micromamba create --yes --prefix "$RUNNER_TEMP/gcc" --channel conda-forge "gxx_impl_linux-${machine/x86_64/64}=16"
        micromamba create --yes --prefix "$RUNNER_TEMP/clang" --channel conda-forge clang-tools=22 clang-22
        wrap() { printf '#!/bin/sh\nexec %s "$@"\n' "${*:2}" | install -D /dev/stdin "$bin/$1"; }
        for pair in cc:gcc gcc:gcc c++:g++ g++:g++; do
          wrap "${pair%:*}" "$RUNNER_TEMP/gcc/bin/$machine-conda-linux-gnu-${pair#*:}" --sysroot=/
        done
        wrap clang-tidy-22 "$RUNNER_TEMP/clang/bin/clang-tidy" --extra-arg=--sysroot=/
        echo "$bin" >>"$GITHUB_PATH"
