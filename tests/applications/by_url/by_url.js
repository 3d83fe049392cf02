// `by_url.js DRIVER SQL`: runs a statement at DATABASE_URL, with the driver's defaults.
const url = process.env.DATABASE_URL;
const [driver, sql] = process.argv.slice(2);
const drivers = {
  "node-postgres": () => new (require("pg").Pool)({ connectionString: url }).query(sql),
  knex: () => require("knex")({ client: "pg", connection: url }).raw(sql),
  "postgres.js": async () => (await import("postgres")).default(url).unsafe(sql),
  Prisma: async () => {
    const { PrismaPg } = require("@prisma/adapter-pg");
    const adapter = await new PrismaPg({ connectionString: url }).connect();
    await adapter.executeRaw({ sql, args: [], argTypes: [] });
  },
};
drivers[driver]().then(() => process.exit(0));
