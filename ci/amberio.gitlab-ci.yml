# Gates a merge on a check of a spec, a run or a system.
# A job extends .amberio and sets (see docs/verify/search.md#gate-merges):
#   AMBERIO_SOURCE       where Amberio comes from: git+URL@COMMIT, a wheel, or a directory
#   AMBERIO_COMMAND      `checker verify|model|audit ...` or `tracegen run|search|app ...`
#   AMBERIO_PACKAGES     optional: further Python packages, separated by spaces
#   AMBERIO_INSTALL_TLC  optional: "false" if the job is not to install the TLC of tlc.lock, or else upstream's latest
.amberio:
  image: python:3.11
  variables:
    AMBERIO_CACHE_DIR: $CI_PROJECT_DIR/.amberio-cache
  cache:
    key: {prefix: amberio-tlc, files: [tlc.lock]}
    paths: [.amberio-cache/tlc/]
    when: always
  script:
    - |
      read -ra packages <<< "$(tr '\n' ' ' <<< "${AMBERIO_PACKAGES-}")"
      place=${TMPDIR:-/tmp}/amberio-$CI_JOB_ID
      mkdir -m 700 "$place"
      python3 -I -m pip install --quiet --target "$place/uv" uv
      python3 -I -m venv --without-pip "$place/venv"
      install=("$place/uv/bin/uv" pip install --python "$place/venv")
      # Only a command that may start Amberio's own server gets the server's dependencies.
      case ${AMBERIO_COMMAND-} in
        "checker "*) part=checker ;;
        "tracegen app "* | *--system?amberio*) part= ;;
        *--system*) part=tracegen ;;
        *) part= ;;
      esac
      if [ -n "$part" ]; then
        "${install[@]}" --no-deps -- "${AMBERIO_SOURCE:?is not set}"
        lists=("$place"/venv/lib/python*/site-packages/"$part"/requirements.txt)
        "${install[@]}" --requirement "${lists[0]}" -- "${packages[@]}"
      else
        "${install[@]}" -- "${AMBERIO_SOURCE:?is not set}" "${packages[@]}"
      fi
      if [ "${AMBERIO_INSTALL_TLC-}" != false ]; then
        # Without a lock file, the cache would collect every jar that upstream has ever had.
        if [ ! -e tlc.lock ]; then rm -rf -- "${AMBERIO_CACHE_DIR:?}/tlc"; fi
        "$place/venv/bin/checker" tlc install
      fi
    - |
      "${TMPDIR:-/tmp}/amberio-$CI_JOB_ID/venv/bin/python" -P -m tracegen.cli.ci_job "$AMBERIO_COMMAND" amberio-reports
  artifacts:
    when: always
    expose_as: Amberio
    paths: [amberio-reports/]
    reports: {junit: amberio-reports/junit.xml}
