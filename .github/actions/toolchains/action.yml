name: toolchains
description: Installs the versions of Python, Node.js and CMake that the project requires. tools/setup gets Rust and Go.
runs:
  using: composite
  steps:
    - uses: actions/setup-python@v7
      with:
        python-version: "3.15"
    - uses: actions/setup-node@v7
      with:
        node-version: 26
    - run: python -m pip install 'cmake==4.4.*'
      shell: bash
