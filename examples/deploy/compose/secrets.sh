# Exports the secrets that the Compose files need. Read it into your shell, at the top of the repository:
#
#   . examples/deploy/compose/secrets.sh
#
# The first use writes random ones to ./compose.secrets. Keep that file for as long as you keep the volumes.
[ -e compose.secrets ] || (
  umask 077
  for name in AMBERIO_SECRET AMBERIO_ROOT_SECRET AMBERIO_ROOT_TOKEN ARCHIVE_SECRET; do
    echo "export $name=$(od -An -N32 -tx1 /dev/urandom | tr -d ' \n')"
  done > compose.secrets
)
. ./compose.secrets
