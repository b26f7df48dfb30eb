# Uses the packages for Windows on Windows itself, with Microsoft's compiler and linker. The caller uploads them as the artifact `dist`.
name: windows
on:
  workflow_call:
permissions:
  contents: read
jobs:
  windows:
    runs-on: windows-2025
    timeout-minutes: 60
    defaults:
      run:
        shell: bash
    env:
      REDLOCK_NODES: redis://127.0.0.1:7001,redis://127.0.0.1:7002,redis://127.0.0.1:7003,redis://127.0.0.1:7004,redis://127.0.0.1:7005
    steps:
      # As on most developers' machines.
      - run: git config --global core.symlinks false
      - uses: actions/checkout@v7
      - uses: actions/download-artifact@v8
        with:
          name: dist
          path: target/dist
      - uses: actions/setup-python@v7
        with:
          python-version: "3.15"
      # Redis does not run on Windows. WSL 1 shares the loopback interface with it.
      - uses: Vampire/setup-wsl@v7
        with:
          distribution: Ubuntu-24.04
          wsl-version: 1
          additional-packages: redis-server
      - name: Build the programs in C and C++
        run: |
          unzip -q target/dist/libredlock-*-windows-x86_64.zip -d target/package
          cmake -S tests/windows -B target/build -DCMAKE_PREFIX_PATH="$(cygpath -am target/package/*)"
          cmake --build target/build --config Release
      - name: Build the program in Rust
        run: |
          cp bindings/rust/Cargo.lock tests/windows/crate
          cargo build --manifest-path tests/windows/crate/Cargo.toml --target-dir target
          cp target/debug/on-tokio.exe target/build/bin
      - run: python -m pip install target/dist/*-win_amd64.whl pytest redis anyio gevent trio
      - name: Start the servers
        run: |
          for port in {7001..7005}; do wsl redis-server --bind 127.0.0.1 --port "$port" --daemonize yes; done
          for port in {7001..7005}; do until wsl redis-cli -p "$port" ping; do sleep 1; done; done
      - run: tests/windows/use target/build/bin python
      - name: Install the Python package from its sources
        run: |
          python -m pip install --force-reinstall ./bindings/python
          python -m pytest tests/windows/test_windows.py
