package nem

import (
	"context"
	"fmt"
	"syscall"
)

// loseCell is N24: the second cell dies, hangs, or comes back without the gateways' key. The fault is observed when every
// gateway's metrics name the cell.
func (n *Nemesis) loseCell(f *fault) {
	c := n.lab.Second
	reported := func(ctx context.Context, up int) (string, error) {
		return until(ctx, "watch the second cell", func() (bool, string) { return c.Reported(ctx, up) })
	}
	f.inject = func(ctx context.Context) (_ string, err error) {
		if f.note.Action == "pause" {
			err = c.Signal(syscall.SIGSTOP)
		} else if err = c.End(ctx, syscall.SIGKILL); err == nil && f.note.Action == "wrong-key" {
			err = c.Start(ctx, false)
		}
		if err != nil {
			return "", err
		}
		return reported(ctx, 0)
	}
	f.repair = func(ctx context.Context) (err error) {
		if f.note.Action == "pause" {
			err = c.Signal(syscall.SIGCONT)
		} else if err = c.End(ctx, syscall.SIGKILL); err == nil {
			err = c.Start(ctx, true)
		}
		if err == nil {
			_, err = reported(ctx, 1)
		}
		return err
	}
}

// roll is N25: all brokers or all gateways are restarted one at a time, each as soon as the one before is ready.
func (n *Nemesis) roll(f *fault) {
	var all []victim
	if f.note.Action == "brokers" {
		for _, b := range n.lab.Brokers {
			all = append(all, b)
		}
	} else {
		for _, g := range n.lab.Gateways {
			all = append(all, g)
		}
	}
	f.inject = func(ctx context.Context) (string, error) {
		for _, v := range all {
			if err := v.End(ctx, syscall.SIGTERM); err != nil {
				return "", err
			}
			if code := v.Code(); code != 0 {
				return "", fmt.Errorf("process %d ended with code %d", v.PID(), code)
			}
			if err := v.Restart(ctx); err != nil {
				return "", err
			}
		}
		return fmt.Sprintf("%d processes were restarted", len(all)), nil
	}
	f.repair = func(ctx context.Context) error {
		for _, v := range all {
			if err := v.Restart(ctx); err != nil {
				return err
			}
		}
		return nil
	}
}
