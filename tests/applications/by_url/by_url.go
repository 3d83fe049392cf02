// `by_url DRIVER SQL`: runs a statement at DATABASE_URL, with the driver's defaults.
package main

import (
	"database/sql"
	"log"
	"os"

	_ "github.com/jackc/pgx/v5/stdlib"
	_ "github.com/lib/pq"
)

func main() {
	driver := map[string]string{"pgx": "pgx", "lib/pq": "postgres"}[os.Args[1]]
	db, err := sql.Open(driver, os.Getenv("DATABASE_URL"))
	if err == nil {
		_, err = db.Exec(os.Args[2])
	}
	if err != nil {
		log.Fatal(err)
	}
}
