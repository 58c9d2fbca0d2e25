/** Recognizes the errors with which a database refuses a statement, and would refuse it again. */
import { readProperty } from "../../util/read-property.ts";

/**
 * The SQLSTATE classes of unsupported features, invalid data, violated constraints, failed logins, unknown schemas, invalid statements
 * and `RAISE EXCEPTION`. 42P05 is a prepared statement that another client of a pooler has left on the connection.
 */
const permanentPostgresCode = /^(?!42P05)(?:(?:0A|22|23|28|3F|42|44)\w{3}|P0001)$/;
/** MySQL also uses class 42 for its limits on connections. */
const permanentSqlState = /^2[23]\w{3}$/;
/** Leaves out timeouts, write conflicts and connection limits, and failed raw queries, which may be any of those. */
const permanentPrismaCode = /^P20(?:0\d|1[1-9]|2[0-3569]|3[03])$/;
const sqliteConstraintCode = 19;
const mongoDuplicateKeyCode = 11_000;

/** Never throws. Drizzle has the driver's error as its `cause`, and Sequelize as its `original`. */
export function isPermanentDatabaseError(thrown: unknown): boolean {
  return [thrown, readProperty(thrown, "cause"), readProperty(thrown, "original")].some(isRefusedStatement);
}

function isRefusedStatement(error: unknown): boolean {
  const matches = (field: string, pattern: RegExp) => {
    const value = readProperty(error, field);
    return typeof value === "string" && pattern.test(value);
  };
  if (matches("severity", /./)) return matches("code", permanentPostgresCode);
  if (matches("name", /^PrismaClient/))
    return matches("name", /ValidationError$/) || matches("code", permanentPrismaCode);
  if (matches("name", /^Mongo/)) return readProperty(error, "code") === mongoDuplicateKeyCode;
  // The low byte of an extended result code is the primary one.
  const sqliteCode = readProperty(error, "errcode");
  if (matches("code", /^ERR_SQLITE_ERROR$/) && typeof sqliteCode === "number")
    return sqliteCode % 256 === sqliteConstraintCode;
  return matches("code", /^SQLITE_CONSTRAINT/) || matches("sqlState", permanentSqlState);
}
