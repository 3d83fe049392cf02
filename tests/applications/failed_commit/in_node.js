// node-postgres fails a COMMIT and goes on: `in_node.js HOST PORT`.
const { Client } = require("pg");

const LOOK = "SELECT current_setting('application_name') || ' ' || count(*) AS seen FROM child";

async function main(host, port) {
  const db = new Client({ host, port: Number(port), database: "app", user: "app" });
  await db.connect();
  await db.query("SET application_name = 'marked'");
  await db.query("BEGIN");
  await db.query("INSERT INTO child VALUES ($1)", [1]);
  console.log("inserted");
  await db.query("COMMIT").catch((error) => console.log(error.code));
  console.log((await db.query(LOOK)).rows[0].seen);
  await db.query("BEGIN");
  await db.query("INSERT INTO child VALUES ($1)", [2]);
  await db.query("INSERT INTO parent VALUES ($1)", [2]);
  await db.query("COMMIT");
  await db.end();
}

main(...process.argv.slice(2));
