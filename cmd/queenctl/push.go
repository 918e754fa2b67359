package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"net/http"
	"os"

	"github.com/spf13/cobra"

	"github.com/queengate/queengate/client"
	"github.com/queengate/queengate/wire"
)

const (
	// firstBatchSize is within the batch size and the burst of every built-in plan.
	firstBatchSize   = 100
	defaultBatchSize = 2000
)

// pusher sends messages in order, one batch at a time.
type pusher struct {
	app       *app
	client    *client.Client
	format    messageFormat
	files     []string
	batchSize int // the upper limit; see nextBatchSize
	burst     int // the messages of the latest batches that were accepted without a pause
	spool     bool
	noSpool   bool
	nextLine  int // every message before this line of the current file is stored
	totals    pushTotals
}

type pushTotals struct {
	Queued    int64 `json:"queued"`
	Buffered  int64 `json:"buffered"`
	Duplicate int64 `json:"duplicate"`
}

func (t pushTotals) sum() int64 { return t.Queued + t.Buffered + t.Duplicate }

func (a *app) pushCommand() *cobra.Command {
	p := &pusher{app: a, batchSize: defaultBatchSize, nextLine: 1}
	cmd := command(a.data, "push QUEUE [JSON]", "Push one message, or JSON Lines from a file or standard input", p.run, a.queueNames())
	cmd.Example = `  queenctl push queengate-sample '{"id": 1}' --partition customer-7
  queenctl push queengate-sample '{"cart": 42}' --delay 30m --id cart-42
  queenctl push queengate-sample '{"library": 7}' --id scan-7 --dedup-until finished
  queenctl push queengate-sample -f orders.jsonl --id-field id --partition-field customer.id
  queenctl tail queengate-sample --all --json | queenctl push queengate-sample-copy --envelope`
	f := cmd.Flags()
	f.StringArrayVarP(&p.files, "file", "f", nil, "JSON Lines `file` with one payload per line; repeat for more (default standard input)")
	itemFlags(cmd, &p.format.defaults)
	f.Var(parsed(&p.format.defaults.Delay, parseDuration), "delay", "deliver each message only after this `duration`")
	f.Var(parsed(&p.format.defaults.At, parseFuture), "at", "deliver each message only at this `time`")
	f.Var(parsed(&p.format.defaults.DedupUntil, parseDedupUntil), "dedup-until", "reuse an id once its job has reached this `state`: started or finished")
	f.BoolVar(&p.format.defaults.Replace, "replace", false, "with --delay or --at: overwrite the delayed job that has the same id")
	f.StringVar(&p.format.partitionField, "partition-field", "", "take the partition from this payload `field`")
	f.StringVar(&p.format.idField, "id-field", "", "take the transaction id from this payload `field`, which makes a rerun safe")
	f.BoolVar(&p.format.envelope, "envelope", false, "read objects with payload, headers, partition and transactionId, as 'tail --json' prints")
	f.BoolVar(&p.spool, "spool", false, "buffer during a database outage even if the queue is ordered, which can change the order")
	f.BoolVar(&p.noSpool, "no-spool", false, "never buffer during a database outage, even if the queue is unordered")
	f.Var(parsed(&p.batchSize, parsePositive), "batch", "most `messages` per request (default 2000)")
	f.Var(parsed(&p.nextLine, parsePositive), "from-line", "start at this `line` of the first file")
	cmd.MarkFlagsMutuallyExclusive("partition", "partition-field")
	cmd.MarkFlagsMutuallyExclusive("delay", "at")
	cmd.MarkFlagsMutuallyExclusive("spool", "no-spool")
	cmd.MarkFlagsMutuallyExclusive("id", "id-field", "envelope")
	return cmd
}

func parseDedupUntil(text string) (wire.DedupUntil, error) {
	if until := wire.DedupUntil(text); until == wire.DedupUntilStarted || until == wire.DedupUntilFinished {
		return until, nil
	}
	return "", errors.New("use started or finished")
}

func (p *pusher) run(ctx context.Context, c *client.Client, args []string) (err error) {
	if p.spool {
		c = c.WithSpool()
	} else if p.noSpool {
		c = c.WithoutSpool()
	}
	p.client, p.format.defaults.Queue = c, args[0]
	if d := &p.format.defaults; d.Delay != 0 || !d.At.IsZero() {
		p.batchSize = min(p.batchSize, wire.MaxTimerOps) // a batch must be one request, so that nextLine is exact
	} else if d.Replace {
		return errors.New("--replace needs --delay or --at, and a delay must be above 0")
	}
	switch payload := optional(args, 1); {
	case payload != "" && p.files != nil:
		err = errors.New("give either a JSON argument or --file")
	case payload != "" && payload != "-":
		err = p.pushOne(ctx, payload)
	case p.format.defaults.TransactionID != "":
		err = errors.New("--id would make every line a duplicate of the first: use --id-field")
	case p.files != nil:
		err = p.pushFiles(ctx, p.files...)
	case payload == "" && isTerminal(p.app.stdin):
		err = errors.New("nothing to push: give a JSON argument, --file or a pipe")
	default:
		err = p.pushFiles(ctx, "-")
	}
	if err != nil {
		return err
	}
	t := p.totals
	return p.app.printf(t, "Pushed %s to %s: %d queued, %d buffered, %d duplicate.", count(t.sum(), "message"), args[0], t.Queued, t.Buffered, t.Duplicate)
}

func (p *pusher) pushOne(ctx context.Context, payload string) error {
	item, err := p.format.parse([]byte(payload))
	if err != nil {
		return fmt.Errorf("payload: %w", err)
	}
	return p.send(ctx, []inputMessage{{Item: item}})
}

// pushFiles checks all files, and then pushes them in order.
func (p *pusher) pushFiles(ctx context.Context, paths ...string) error {
	inputs := make([]io.Reader, len(paths))
	checked := make([]int64, len(paths))
	var total int64
	firstLine := p.nextLine
	for i, path := range paths {
		input, err := p.app.open(path)
		if err != nil {
			return err
		}
		defer input.Close()
		n, err := p.validate(input, firstLine)
		if err != nil {
			return fmt.Errorf("%s: %w; nothing was pushed", path, err)
		}
		inputs[i], checked[i] = input, n
		total, firstLine = total+n, 1
	}
	bar := p.app.startProgress("Pushing", total)
	defer bar.stop()
	ctx, stop := interruptible(ctx)
	defer stop()
	p.app.stopWaiting = ctx.Done()
	for i, input := range inputs {
		if err := p.stream(ctx, p.format.lines(input, p.nextLine, checked[i]), bar); err != nil {
			err = fmt.Errorf("%w; %s pushed, continue with --from-line %d", err, count(p.totals.sum(), "message"), p.nextLine)
			if len(paths) > 1 {
				err = fmt.Errorf("%w and the files from %s on", err, paths[i])
			}
			return err
		}
		p.nextLine = 1
	}
	return nil
}

// validate parses a regular file, rewinds it and returns the number of messages. It leaves a pipe unread.
func (p *pusher) validate(input io.Reader, firstLine int) (total int64, err error) {
	f, ok := input.(*os.File)
	if !ok {
		return 0, nil
	}
	if info, err := f.Stat(); err != nil || !info.Mode().IsRegular() {
		return 0, err
	}
	for _, err := range p.format.lines(f, firstLine, 0) {
		if err != nil {
			return 0, err
		}
		total++
	}
	_, err = f.Seek(0, io.SeekStart)
	return total, err
}

// stream sends batches until the input ends or fails. The caller must cancel ctx afterwards to release the reader.
func (p *pusher) stream(ctx context.Context, input iter.Seq2[inputMessage, error], bar progress) error {
	messages := newReadAhead()
	var readErr error // set before messages is closed
	go func() {
		defer close(messages.lines)
		for m, err := range input {
			if readErr = err; err != nil {
				return
			}
			if !messages.add(ctx, m) {
				return
			}
		}
	}()
	for {
		size := p.nextBatchSize()
		batch := messages.nextBatch(ctx, size)
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		if len(batch) == 0 {
			return readErr
		}
		waits := p.app.pushRateWaits.Load()
		if err := p.send(ctx, batch); err != nil {
			return err
		}
		p.burst += len(batch)
		if len(batch) < min(size, firstBatchSize) || p.app.pushRateWaits.Load() != waits {
			p.burst = 0
		}
		bar.set(p.totals.sum())
	}
}

// nextBatchSize returns half as many messages as the server has just accepted without a pause, which its burst must therefore
// hold. Starting large and shrinking would instead show up as refusals of a cluster that is within its plan.
func (p *pusher) nextBatchSize() int { return min(max(p.burst/2, firstBatchSize), p.batchSize) }

// send pushes messages. It halves the batch size when the server rejects a whole batch as too large or invalid, which
// either fits the plan or isolates the offending line. When ctx ends, the request in flight still finishes, so that
// nextLine is exact.
func (p *pusher) send(ctx context.Context, messages []inputMessage) error {
	for len(messages) > 0 {
		items := make([]client.Item, min(len(messages), p.batchSize))
		for i := range items {
			items[i] = messages[i].Item
		}
		p.nextLine = messages[0].line
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		results, err := p.client.Push(context.WithoutCancel(ctx), items...)
		if refusal, ok := errors.AsType[*client.Error](err); ok && refusal.Outcome == wire.OutcomeNone {
			if ctx.Err() != nil {
				return context.Cause(ctx)
			}
			if len(items) == 1 || refusal.Status != http.StatusRequestEntityTooLarge && refusal.Status != http.StatusBadRequest {
				return err
			}
			p.batchSize = len(items) / 2
			continue
		}
		if err != nil {
			return fmt.Errorf("%w; the last batch (%s) may be partly or wholly stored", err, count(len(items), "message"))
		}
		for _, r := range results {
			switch r.Status {
			case wire.Duplicate:
				p.totals.Duplicate++
			case wire.Buffered:
				p.totals.Buffered++
			default:
				p.totals.Queued++
			}
		}
		p.nextLine, messages = messages[len(items)-1].line+1, messages[len(items):]
	}
	return nil
}
