package main

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"strings"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/queengate/queengate/controlplane/api"
	"github.com/queengate/queengate/controlplane/guessable"
	"github.com/queengate/queengate/controlplane/login"
	"github.com/queengate/queengate/internal/pg"
	"github.com/queengate/queengate/internal/settings/parse"
	"github.com/queengate/queengate/internal/settings/textfile"
)

// demoOperator is the login that `up` creates.
const demoOperator = "admin@queengate.localhost"

// runOperator creates or recovers an operator and prints the result as JSON.
func runOperator(ctx context.Context, in *invocation) error {
	var out struct {
		Email       string `json:"email"`
		Changed     bool   `json:"changed"`
		Password    string `json:"password,omitempty"`
		OperatorKey string `json:"operator_key,omitempty"`
	}
	var passwordFile, keyName string
	var ifMissing bool
	c, err := in.load(func(fs *flag.FlagSet) {
		fs.StringVar(&out.Email, "email", "", "email `address` of the operator (required); an existing account gets the new password and loses its sessions and TOTP")
		fs.StringVar(&passwordFile, "password-file", "", "`file` with the password, or - for standard input; without it a random one is printed")
		fs.BoolVar(&ifMissing, "if-missing", false, "do nothing if any operator can already log in")
		fs.StringVar(&keyName, "key", "", "also create and print an operator key with this `name` and all scopes")
	})
	if err != nil {
		return err
	}
	if _, err := parse.Email(out.Email); err != nil {
		return usageError{fmt.Errorf("--email = %q: %w", out.Email, err)}
	}
	password := rand.Text()
	if passwordFile != "" {
		if password, err = readPassword(passwordFile); err != nil {
			return err
		}
	}
	if err := login.CheckPassword("the password", password); err != nil {
		return usageError{err}
	}
	warnOfGuessablePassword(in, password, out.Email)
	pool, err := openPool(ctx, "postgres.control_dsn", c.ControlDatabase().Conn(), 2, "queengate-operator")
	if err != nil {
		return err
	}
	defer pool.Close()
	if out.Changed, err = recoverOperator(ctx, pool, out.Email, password, ifMissing); err != nil {
		return err
	}
	if out.Changed && passwordFile == "" {
		out.Password = password
	}
	if out.Changed && keyName != "" {
		out.OperatorKey, err = control.EnsureOperatorKey(ctx, pool, keyName, "")
	}
	enc := json.NewEncoder(in.stdout)
	enc.SetIndent("", "  ")
	return errors.Join(err, enc.Encode(out)) // the new password is printed even if the key failed
}

// readPassword reads a file, or standard input for "-", without its final line break.
func readPassword(name string) (_ string, err error) {
	var text []byte
	if name == "-" {
		text, err = io.ReadAll(os.Stdin)
	} else {
		text, err = textfile.Read(name)
	}
	if err != nil {
		return "", usageError{fmt.Errorf("--password-file: %w", err)}
	}
	return strings.TrimRight(string(text), "\r\n"), nil
}

func warnOfGuessablePassword(in *invocation, password string, names ...string) {
	if problem := guessable.Problem(password, names...); problem != "" {
		fmt.Fprintln(in.stderr, "Warning: the password", problem)
	}
}

func recoverOperator(ctx context.Context, pool *pgxpool.Pool, email, password string, ifMissing bool) (changed bool, err error) {
	err = pool.QueryRow(ctx, "SELECT queengate.recover_operator(queengate.stored_email($1, $2), $3, $4)",
		email, parse.OptionalEmail(email), login.Hash(password), ifMissing).Scan(&changed)
	if state := pg.State(err); state == "3F000" || state == "42883" { // no such schema or routine
		return false, errors.New("the control database is not up to date: run `queengate migrate` first")
	} else if err != nil {
		return false, fmt.Errorf("set up operator %s: %w", email, err)
	}
	return changed, nil
}

// ensureOperator completes c with an operator's login and key. It does not undo later changes: a changed password, a
// deleted account and a revoked key stay so.
func ensureOperator(ctx context.Context, pool *pgxpool.Pool, c *credentials) error {
	known := c.AdminPassword != ""
	c.AdminEmail, c.AdminPassword = cmp.Or(c.AdminEmail, demoOperator), cmp.Or(c.AdminPassword, rand.Text())
	changed, err := recoverOperator(ctx, pool, c.AdminEmail, c.AdminPassword, known)
	if err != nil {
		return err
	}
	var hash string
	err = pool.QueryRow(ctx, "SELECT coalesce(min(password_hash), '') FROM queengate.users WHERE email = queengate.stored_email($1, $2)",
		c.AdminEmail, parse.OptionalEmail(c.AdminEmail)).Scan(&hash)
	if err != nil {
		return fmt.Errorf("read operator %s: %w", c.AdminEmail, err)
	}
	c.newPassword = changed
	c.passwordOutdated = !changed && !login.PasswordMatches(hash, c.AdminPassword)
	c.OperatorKey, err = control.EnsureOperatorKey(ctx, pool, "up", c.OperatorKey)
	return err
}
