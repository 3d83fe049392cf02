// pgx fails a COMMIT and goes on: `in_go HOST PORT`.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

const look = "SELECT current_setting('application_name') || ' ' || count(*) FROM child"

func must[T any](value T, err error) T {
	check(err)
	return value
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func main() {
	ctx := context.Background()
	where := fmt.Sprintf("host=%s port=%s dbname=app user=app", os.Args[1], os.Args[2])
	db := must(pgx.Connect(ctx, where))
	must(db.Exec(ctx, "SET application_name = 'marked'"))

	failing := must(db.Begin(ctx))
	must(failing.Exec(ctx, "INSERT INTO child VALUES ($1)", 1))
	fmt.Println("inserted")
	var said *pgconn.PgError
	if errors.As(failing.Commit(ctx), &said) {
		fmt.Println(said.Code)
	}

	var seen string
	check(db.QueryRow(ctx, look).Scan(&seen))
	fmt.Println(seen)

	next := must(db.Begin(ctx))
	must(next.Exec(ctx, "INSERT INTO child VALUES ($1)", 2))
	must(next.Exec(ctx, "INSERT INTO parent VALUES ($1)", 2))
	check(next.Commit(ctx))
	check(db.Close(ctx))
}
