// Command withpostgres runs a command with a temporary PostgreSQL, whose address it passes in QUEENGATE_TEST_POSTGRES.
package main

import (
	"log"
	"os"
	"os/exec"

	"github.com/queengate/queengate/internal/testkit/pgtest"
)

func main() {
	if len(os.Args) < 2 {
		log.Fatal("usage: withpostgres COMMAND [ARGUMENT...]")
	}
	dsn, err := pgtest.SharedDSN()
	if err != nil {
		log.Fatal(err)
	}
	cmd := exec.Command(os.Args[1], os.Args[2:]...)
	cmd.Env, cmd.Stdout, cmd.Stderr = append(os.Environ(), pgtest.Env+"="+dsn), os.Stdout, os.Stderr
	if err := cmd.Run(); err != nil {
		log.Fatal(err)
	}
}
