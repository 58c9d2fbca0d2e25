/**
 * Keeps a fleet on default settings within the server's connection limit. A process may always open three connections. When
 * it has, it checks once whether the fleet is still small enough for it to open more.
 */

export const baseConnections = 3;

/** With Postgres's default limit of 100, at most six processes pass, so 20 workers and 4 coordinators need at most 94. */
const maxFleetShare = 0.2;

export const hasSpareConnectionsQuery: string = `SELECT count(*) <= ${maxFleetShare} * least(
    current_setting('max_connections')::integer,
    (SELECT nullif(datconnlimit, -1) FROM pg_catalog.pg_database WHERE datname = current_database()),
    (SELECT nullif(rolconnlimit, -1) FROM pg_catalog.pg_roles WHERE rolname = session_user))
  FROM pg_catalog.pg_stat_activity WHERE datname = current_database() AND application_name = current_setting('application_name')`;
