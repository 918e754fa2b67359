package main

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/queengate/queengate/test/reliability/check"
	"github.com/queengate/queengate/test/reliability/hist"
	"github.com/queengate/queengate/test/reliability/lab"
	"github.com/queengate/queengate/test/reliability/nem"
)

// stateFile records the finished cells of a night, one per line: name, seed, verdict. A cell's last line counts.
// Remove the file to start a new night.
const stateFile = "nightly.state"

// notRun is the summary's verdict for a cell that an interrupted night did not finish.
const notRun check.Verdict = "NOT RUN"

// stateWorkloads are those of KV, streams and timers. They are light enough to share a cell.
const stateWorkloads = "W3+W3b+W3c+W4+W5b+W9+W10"

// queueWorkloads cover both kinds of queue, transactions, deduplication, dead letters and retention.
const queueWorkloads = "W1+W2+W5+W6+W7+W8+W12"

// timedWakes measures the latency of rule V2 under load. The default run has W11b, and so does not.
const timedWakes = "W1+W2+W5+W6+W7+W8+W11"

// nightFloors are what a cell of the night must have seen of its workload.
var nightFloors = map[string]hist.Floors{
	"W1":  {Pushes: 2000, Reads: 2000, Transactions: 50},
	"W2":  {Pushes: 1000, Acks: 1500, Redeliveries: 5, Fenced: 2},
	"W5":  {Transactions: 200, Fenced: 2},
	"W6":  {Pushes: 500, Duplicates: 100},
	"W7":  {Acks: 200, DeadLetters: 20, Redeliveries: 20},
	"W8":  {Deleted: 100},
	"W11": {Wakes: 50},
	"W13": {Buffered: 50},

	queueWorkloads: {Pushes: 2000, Acks: 1500, Redeliveries: 5, Transactions: 100, Duplicates: 50, DeadLetters: 5, Deleted: 50},
	stateWorkloads: {Transactions: 50, Fenced: 2},
	timedWakes:     {Wakes: 50},
}

// matrix is the cells of a night: every workload that keeps what it is given under every fault of processes, links and
// PostgreSQL, then the rest with the faults that are theirs, and the workloads of gateways with all kinds of theirs. A cell
// takes a few minutes at most.
func matrix(seed uint64) []cell {
	var cells []cell
	add := func(w, n string, gateways int) {
		c := cell{
			Workloads: strings.Split(w, "+"), Nemeses: strings.Split(n, "+"), Load: nightLoad, Brokers: 3, Gateways: gateways,
			Polls: 8, Seed: seed + uint64(len(cells)),
		}
		if gateways == 0 {
			c.Floors = nightFloors[w]
		}
		if strings.HasSuffix(n, "N10") { // there is one standby
			c.Standby, c.Once = lab.SyncStandby, true
		}
		cells = append(cells, c)
	}
	for _, w := range []string{"W1", "W2", "W5", "W6", "W7"} {
		for _, n := range []string{"N1", "N5", "N8", "N10"} {
			add(w, n, 0)
		}
	}
	// The spool fills only while PostgreSQL is unreachable. Broker kills never cause that and a failover is too short,
	// so both come with a network partition.
	for _, n := range []string{"N5+N1", "N5", "N8", "N5+N10", "N16", "N14", "N17"} {
		add("W13", n, 0)
	}
	add("W2", "N3", 0)
	add("W8", "N1+N8", 0)
	add("W11", "N6", 0)
	add("W1+W2+W5+W6", "N1+N3+N5", 2)
	for _, c := range []cell{
		{Workloads: []string{"G1"}, Nemeses: []string{"N20", "N2"}, Brokers: 1, Gateways: 3, Quota: "exact"},
		{Workloads: []string{"G1"}, Nemeses: []string{"N20", "N2"}, Brokers: 1, Gateways: 8, Quota: "leased"},
		{Workloads: []string{"G2"}, Nemeses: []string{"N1", "N2", "N3"}, Brokers: 2, Gateways: 3, Quota: "exact"},
		{Workloads: []string{"G3", "G5"}, Nemeses: []string{"N4:refusals", "N20"}, Brokers: 2, Gateways: 3, Quota: "leased"},
		{Workloads: []string{"G8"}, Nemeses: []string{"N23"}, Brokers: 1, Gateways: 3, Quota: "exact"},
		{Workloads: []string{"G11"}, Nemeses: []string{"N4", "N1", "N3"}, Brokers: 3, Gateways: 2},
		{Workloads: []string{"W13"}, Nemeses: []string{"N5", "N1"}, Brokers: 1, Gateways: 2},
		{Workloads: []string{"W13"}, Nemeses: []string{"N8:immediate", "N5", "N3"}, Brokers: 2, Gateways: 2},
	} {
		c.Load, c.Quiet, c.Polls, c.Seed = nightLoad, gateQuiet, 3, seed+uint64(len(cells))
		cells = append(cells, c)
	}
	for _, n := range []string{"N1+N8", "N3", "N5", "N10"} {
		add(stateWorkloads, n, 0)
	}
	for _, victim := range nem.MoveVictims {
		c := moves(nem.MoveActions(victim)...)
		c.Seed = seed + uint64(len(cells))
		cells = append(cells, c)
	}
	add(timedWakes, "N1", 0)
	for _, w := range []string{queueWorkloads, stateWorkloads} {
		// The clock is ahead only once, because the load then lasts until it has caught up.
		add(w, "N27:behind+N27:behind+N27:behind+N27:ahead", 0)
		add(w, "N28", 0)
	}
	// G11 spreads the cluster over all brokers and allows no pop a 5xx. W13 adds a group that must receive every message.
	add("G11+W13", "N1:terminate+N1:kill-9+N8:fast+N8:kill-9+N10", 2)
	cells[len(cells)-1].Floors = nightFloors["W13"]
	return cells
}

// moves is a cell in which the cluster moves to a second cell and back, once for each action of N26.
func moves(actions ...string) cell {
	c := cell{
		Workloads: []string{"W1", "W2", "W5b", "W6", "W7", "W9", "W10", "W12", "W3"}, Brokers: 2, Gateways: 2, Quota: "local", Once: true, Polls: 3,
		Quiet: time.Second, Floors: hist.Floors{Pushes: 300},
	}
	for _, action := range actions {
		c.Nemeses = append(c.Nemeses, "N26:"+action)
	}
	return c
}

// nightLoad is how long the load of a cell lasts, and gateQuiet how much of it gateways have before their first fault.
const nightLoad, gateQuiet = 70 * time.Second, 8 * time.Second

// night runs the matrix, resuming from its state file.
type night struct {
	state         string // path of the state file
	only          string // a part of the names of the cells to run
	shard, shards int    // run every shards-th of those cells, starting with number shard; all if zero
	parallel      int    // cells at a time
	repeat        int    // reruns of a cell that did not pass
	runCell       func(ctx context.Context, c cell, out io.Writer) check.Verdict
}

// run runs every cell that has neither passed nor failed yet, prints a summary and returns the exit code.
func (n *night) run(ctx context.Context, seed uint64, stdout io.Writer) (int, error) {
	done, seed, err := readState(n.state, seed)
	if err != nil {
		return exitUsage, err
	}
	cells := slices.DeleteFunc(matrix(seed), func(c cell) bool { return !strings.Contains(c.name(), n.only) })
	if len(cells) == 0 {
		return exitUsage, fmt.Errorf("-only %s: no cell has that in its name", n.only)
	}
	if n.shards > 0 {
		var own []cell
		for i := n.shard - 1; i < len(cells); i += n.shards {
			own = append(own, cells[i])
		}
		cells = own
	}
	verdicts, errs := make([]check.Verdict, len(cells)), make([]error, len(cells))
	pending := make(chan int, len(cells))
	for i := range cells {
		verdicts[i] = cmp.Or(done[cells[i].name()], notRun)
		if verdicts[i] != check.Pass && verdicts[i] != check.Fail {
			pending <- i
		}
	}
	close(pending)
	var workers sync.WaitGroup
	for range n.parallel {
		workers.Go(func() {
			for i := range pending {
				c := cells[i]
				if v := n.attempt(ctx, c, &labelled{to: stdout, label: c.name() + ": "}); v != notRun {
					verdicts[i], errs[i] = v, appendState(n.state, c, v)
				}
			}
		})
	}
	workers.Wait()
	return summarize(stdout, cells, verdicts), errors.Join(errs...)
}

// attempt runs a cell and reruns it with the same seed unless it passed. One failure fails the cell; later runs only
// measure how often it fails. A run that was not judged gives way to the next one.
func (n *night) attempt(ctx context.Context, c cell, out io.Writer) check.Verdict {
	result := notRun
	var runs []check.Verdict
	for len(runs) <= n.repeat && result != check.Pass && ctx.Err() == nil {
		v := n.runCell(ctx, c, out)
		if ctx.Err() != nil {
			break
		}
		runs = append(runs, v)
		if result != check.Fail {
			result = v
		}
	}
	if len(runs) > 1 {
		fmt.Fprintf(out, "  runs with seed %d: %q\n", c.Seed, runs)
	}
	return result
}

// summarize prints each cell's verdict and the totals, and returns the exit code. A failure outranks the other verdicts.
func summarize(w io.Writer, cells []cell, verdicts []check.Verdict) int {
	count := map[check.Verdict]int{}
	for i, v := range verdicts {
		count[v]++
		fmt.Fprintf(w, "%-10s  %s\n", v, cells[i].name())
	}
	fmt.Fprintf(w, "%d cells: %d passed, %d failed, %d unknown, %d not judged (busy machine), %d not run\n",
		len(cells), count[check.Pass], count[check.Fail], count[check.Unknown], count[check.NotJudged], count[notRun])
	switch {
	case count[check.Fail] > 0:
		return exitFail
	case count[check.Pass] < len(cells):
		return exitUnknown
	}
	return exitPass
}

// readState reads the cells that are done, and the seed of the night, which a new night gets from seed.
func readState(path string, seed uint64) (map[string]check.Verdict, uint64, error) {
	done := map[string]check.Verdict{}
	f, err := os.Open(path)
	if errors.Is(err, os.ErrNotExist) {
		return done, seed, os.WriteFile(path, fmt.Appendf(nil, "seed %d\n", seed), 0o644)
	}
	if err != nil {
		return nil, 0, err
	}
	defer func() { _ = f.Close() }()
	for lines := bufio.NewScanner(f); lines.Scan(); {
		switch line := lines.Text(); {
		case strings.HasPrefix(line, "seed "):
			if _, err := fmt.Sscanf(line, "seed %d", &seed); err != nil {
				return nil, 0, fmt.Errorf("read %s: %w", path, err)
			}
		default:
			fields := strings.SplitN(line, " ", 3) // a verdict may contain a space
			if len(fields) != 3 {
				return nil, 0, fmt.Errorf("read %s: want name, seed and verdict, got %q", path, line)
			}
			done[fields[0]] = check.Verdict(fields[2])
		}
	}
	return done, seed, nil
}

func appendState(path string, c cell, v check.Verdict) error {
	f, err := os.OpenFile(path, os.O_APPEND|os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	_, err = fmt.Fprintln(f, c.name(), c.Seed, v)
	return errors.Join(err, f.Close())
}
