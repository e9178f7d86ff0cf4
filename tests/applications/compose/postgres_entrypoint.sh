#!/bin/sh
# Creates the database at the first start, from the variables and scripts that the manual of the image `postgres` describes.
set -eu
case $1 in -*) set -- postgres "$@" ;; esac
[ "$1" = postgres ] || exec "$@"

if [ "$(id -u)" = 0 ]; then
  mkdir -p "$PGDATA"
  chown -R postgres "$PGDATA"
  exec gosu postgres "$0" "$@"
fi
chmod 700 "$PGDATA"
[ ! -s "$PGDATA/PG_VERSION" ] || exec "$@"

[ -z "${POSTGRES_PASSWORD_FILE:-}" ] || POSTGRES_PASSWORD=$(cat "$POSTGRES_PASSWORD_FILE")
export POSTGRES_USER="${POSTGRES_USER:-postgres}"
export POSTGRES_DB="${POSTGRES_DB:-$POSTGRES_USER}"
printf '%s\n' "${POSTGRES_PASSWORD:?a new database needs a password}" > /tmp/password
initdb --username "$POSTGRES_USER" --pwfile /tmp/password
rm /tmp/password
echo 'host all all all scram-sha-256' >> "$PGDATA/pg_hba.conf"
echo "listen_addresses = '*'" >> "$PGDATA/postgresql.conf"

# No client can connect by TCP until the scripts have run.
pg_ctl start --wait --options "-c listen_addresses=''"
[ "$POSTGRES_DB" = postgres ] || createdb --username "$POSTGRES_USER" "$POSTGRES_DB"
for script in /docker-entrypoint-initdb.d/*; do
  case $script in
    *.sh) sh "$script" ;;
    *.sql) psql --set ON_ERROR_STOP=1 --username "$POSTGRES_USER" --file "$script" "$POSTGRES_DB" ;;
  esac
done
pg_ctl stop --wait
exec "$@"
