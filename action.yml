name: Amberio
description: Gate a merge on a check of a spec, a run or a system, with JUnit and a job summary. See docs/verify/search.md#gate-merges.

inputs:
  command:
    description: "`checker verify|model|audit ...` or `tracegen run|search|app ...`. Quotes group words; nothing is expanded."
    required: true
  packages:
    description: Further Python packages, such as the driver that a plug-in imports, separated by spaces.
    default: ""
  install-tlc:
    description: Whether to install the TLC that tlc.lock names, or else upstream's latest.
    default: "true"
  reports:
    description: The directory for the JUnit file, the summary and the HTML report.
    default: amberio-reports
  artifact:
    description: The name under which that directory is uploaded; empty for no upload.
    default: amberio-reports

runs:
  using: composite
  steps:
    - id: python
      uses: actions/setup-python@v5
      with: {python-version: "3.11", update-environment: false}
    # Inputs reach the scripts only as variables, so the shell never parses them. With -I and --no-config, Python
    # and uv read no module and no setting from the workspace.
    - name: Install Amberio
      shell: bash
      env:
        PYTHON: ${{ steps.python.outputs.python-path }}
        AMBERIO_COMMAND: ${{ inputs.command }}
        AMBERIO_PACKAGES: ${{ inputs.packages }}
      run: |
        read -ra packages <<< "${AMBERIO_PACKAGES//$'\n'/ }"
        place=$RUNNER_TEMP/amberio
        "$PYTHON" -I -m pip install --quiet --upgrade --target "$place/uv" --require-hashes \
          --requirement <(sed -n '/^uv==/,/[^\\]$/p' "$GITHUB_ACTION_PATH/ci/requirements.lock")
        "$PYTHON" -I -m venv --without-pip "$place/venv"
        install=("$place/uv/bin/uv" pip install --no-config --python "$place/venv")
        install+=(--constraint "$GITHUB_ACTION_PATH/ci/requirements.lock")
        # Only a command that may start Amberio's own server gets the server's dependencies.
        case ${AMBERIO_COMMAND-} in
          "checker "*) part=checker ;;
          "tracegen app "* | *--system?amberio*) part= ;;
          *--system*) part=tracegen ;;
          *) part= ;;
        esac
        if [ -n "$part" ]; then
          "${install[@]}" --no-deps -- "$GITHUB_ACTION_PATH"
          lists=("$place"/venv/lib/python*/site-packages/"$part"/requirements.txt)
          "${install[@]}" --requirement "${lists[0]}" -- "${packages[@]}"
        else
          "${install[@]}" -- "$GITHUB_ACTION_PATH" "${packages[@]}"
        fi
    - if: inputs.install-tlc != 'false' && hashFiles('tlc.lock') != ''
      uses: actions/cache@v4
      with:
        path: ${{ runner.temp }}/amberio/cache/tlc
        key: amberio-tlc-${{ runner.os }}-${{ runner.arch }}-${{ hashFiles('tlc.lock') }}
    - name: Install TLC
      if: inputs.install-tlc != 'false'
      shell: bash
      env:
        # The token raises the rate limit. That of an Enterprise Server must not be sent to github.com.
        # A locked jar comes from the repository and is run in this step, so it gets no token.
        GITHUB_TOKEN: ${{ github.server_url == 'https://github.com' && hashFiles('tlc.lock') == '' && github.token || '' }}
      run: |
        AMBERIO_CACHE_DIR=$RUNNER_TEMP/amberio/cache "$RUNNER_TEMP/amberio/venv/bin/checker" tlc install
    - name: Check
      shell: bash
      env:
        AMBERIO_COMMAND: ${{ inputs.command }}
        AMBERIO_REPORTS: ${{ inputs.reports }}
      run: |
        export AMBERIO_CACHE_DIR=$RUNNER_TEMP/amberio/cache
        "$RUNNER_TEMP/amberio/venv/bin/python" -P -m tracegen.cli.ci_job "$AMBERIO_COMMAND" "$AMBERIO_REPORTS"
    - if: always() && inputs.artifact != ''
      uses: actions/upload-artifact@v4
      with:
        name: ${{ inputs.artifact }}
        path: ${{ inputs.reports }}
