name: Run .ci/run
description: Runs .ci/run in a Debian container, with the caches of Go and of the linter.
inputs:
  suite:
    description: The system suite to run. Without one, the action runs lint, verify, docs and make test.
    default: ""
runs:
  using: composite
  steps:
    - name: Free disk space
      shell: bash
      run: sudo rm -rf /usr/local/lib/android /usr/share/dotnet
    # The Debian roots of the tests are not cached. They would displace Go's caches, because a
    # repository may store only 10 GB.
    - id: cache
      uses: actions/cache/restore@v4
      with:
        path: ~/caches
        key: go-${{ hashFiles('**/go.sum') }}-${{ github.sha }}
        restore-keys: go-${{ hashFiles('**/go.sum') }}-
    # The tests need root on Debian. They boot hosts on overlays, whose directories
    # cannot be on the container's own overlay.
    - name: Test
      shell: bash
      env:
        SUITE: ${{ inputs.suite }}
      run: >-
        docker run --rm --init --privileged --cgroupns=host
        --volume /tmp --volume /var/cache/keel-tests --volume /lib/modules:/lib/modules:ro
        --volume ~/caches/build:/root/.cache/go-build --volume ~/caches/modules:/go/pkg/mod
        --volume ~/caches/lint:/var/cache/keel-tests/lint/cache
        --volume "$PWD:$PWD" --workdir "$PWD"
        golang:1.26-bookworm .ci/run ${SUITE:+"$SUITE"}
    # Only the run without a suite compiles everything, and only the caches of main are visible to
    # all branches.
    - id: prepare
      name: Prepare the caches for saving
      if: inputs.suite == '' && github.ref == 'refs/heads/main' && steps.cache.outputs.cache-hit != 'true'
      shell: bash
      # The runner's user must be able to read the caches now, and to unpack them later.
      run: sudo chown -R "$USER" ~/caches && chmod -R u+w ~/caches
    - if: steps.prepare.outcome == 'success'
      uses: actions/cache/save@v4
      with:
        path: ~/caches
        key: ${{ steps.cache.outputs.cache-primary-key }}
