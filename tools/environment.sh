# Sourced by the tools: the virtual environment that they share, made on first use.

# Later releases than that in `.python-version` work too, but skip the tests that run ONNX files.
TESTED_PYTHON=python$(cat .python-version)
PYTHON=${PYTHON:-$(command -v "$TESTED_PYTHON" || echo python3)}
CONSTRAINTS=constraints.txt
CPU_BUILDS=https://download.pytorch.org/whl/cpu

# Modules are compiled once, at their first import: most of what is installed is never imported.
unset PYTHONDONTWRITEBYTECODE

# install_into_venv WHAT: installs the project (`.` or `.[dev]`) unless that is done already.
# A stamp holds what was asked for and a checksum of the files that decide the outcome.
install_into_venv() {
    local what=$1 stamp=.venv/.installed wanted
    wanted="$what $(cat pyproject.toml "$CONSTRAINTS" | cksum)"
    if [ -f "$stamp" ] && grep -qxF "$wanted" "$stamp"; then
        return
    fi
    "$PYTHON" -c 'import sys; sys.exit(sys.version_info < (3, 14))' || {
        echo "p2pgan needs Python 3.14 or later. Name one, as in: PYTHON=/path/to/$TESTED_PYTHON $0" >&2
        exit 1
    }
    [ -x .venv/bin/python ] || "$PYTHON" -m venv .venv
    .venv/bin/python -c 'import sys; sys.exit(sys.version_info < (3, 14))' || {
        echo "The Python of .venv is older than 3.14. Delete that folder, and run $0 again." >&2
        exit 1
    }
    echo "Installing into .venv (once, a few minutes) …" >&2
    local install=(.venv/bin/python -m pip install --quiet --no-compile --constraint "$CONSTRAINTS")
    # PyPI's build for Linux brings several gigabytes of CUDA, which only a GPU needs.
    if [ "$(uname)" = Linux ] && ! nvidia-smi >/dev/null 2>&1; then
        "${install[@]}" --no-deps --retries 0 --index-url "$CPU_BUILDS" torch 2>/dev/null ||
            echo "PyTorch's own index is out of reach, so pip's usual one is used; its build may include CUDA." >&2
    fi
    "${install[@]}" --editable "$what"
    echo "$wanted" >>"$stamp"
}
