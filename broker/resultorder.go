package broker

import (
	"slices"

	"github.com/queengate/queengate/broker/internal/httpapi"
	"github.com/queengate/queengate/wire"
)

// resultOrder has, for each result of a transaction, its index counting pushes and then acks. nil keeps that order.
type resultOrder []int

func (b *Broker) scanTransaction(x *httpapi.Exchange) (wire.Transaction, resultOrder, error) {
	if b.cfg.ResultsInRequestOrder {
		return x.Parser.ScanOrderedTransaction(x.Body)
	}
	t, err := x.Parser.ScanTransaction(x.Body)
	return t, nil, err
}

func (o resultOrder) arrange(results []wire.TransactionResult) []wire.TransactionResult {
	if o == nil {
		return results
	}
	arranged := make([]wire.TransactionResult, len(o))
	for i, from := range o {
		arranged[i] = results[from]
	}
	return arranged
}

// index returns where arrange puts result i; -1 stays -1.
func (o resultOrder) index(i int) int {
	if o == nil {
		return i
	}
	return slices.Index(o, i)
}

// mark adds the order to a response body: without it a client could not interpret failedIndex.
func (o resultOrder) mark(body []byte) []byte {
	if o == nil {
		return body
	}
	return append(body[:len(body)-1], `,"resultOrder":"request"}`...)
}
