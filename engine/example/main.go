// Command orders runs a queue inside its own process, on the PostgreSQL database in DATABASE_URL.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"time"

	"github.com/queengate/queengate/client"
	"github.com/queengate/queengate/engine"
)

func main() {
	if err := run(context.Background()); err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context) (err error) {
	e, err := engine.Start(ctx, engine.Config{DSN: os.Getenv("DATABASE_URL")})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, e.Close()) }()
	c := e.Client()

	if _, err := c.Push(ctx, client.Item{Queue: "orders", Payload: map[string]int{"order": 42}}); err != nil {
		return err
	}
	orders, err := c.Pop(ctx, "orders", client.PopOptions{Wait: 30 * time.Second})
	if err != nil {
		return err
	}
	for _, order := range orders {
		// The invoice and the ack commit together, so each order is invoiced exactly once.
		invoice := client.Item{Queue: "invoices", Payload: order.Data}
		if _, err := c.Transaction().Push(invoice).Ack(order).Commit(ctx); err != nil {
			return err
		}
		fmt.Printf("invoiced %s\n", order.Data)
	}
	return nil
}
